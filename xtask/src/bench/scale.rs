//! `cargo xtask bench scale [SERVICES]`: checks whether start time degrades with hundreds of
//! services on one network. Services with two tasks each are created sequentially on three nodes.
//! The run is repeated, because the 99th percentile of only 50 samples would be the maximum.

use anyhow::{Context, Result};

use super::measure;
use super::report::{Metric, Report};
use super::system::{Swarmd, System};
use crate::process;

/// Number of services compared at the start and at the end of a run.
const SAMPLE_SIZE: usize = 50;
const DEFAULT_SERVICES: usize = 300;
const RUNS: usize = 4;
const TASKS_PER_SERVICE: usize = 2;
const NODES: usize = 3;
/// Command that creates a network with enough addresses for all tasks.
const CREATE_NETWORK_ARGS: [&str; 7] =
    ["network", "create", "-d", "overlay", "--subnet", "10.64.0.0/16", "scale"];

/// Runs the benchmark with the given number of services (default: [`DEFAULT_SERVICES`]).
pub fn run(args: &[String], system: &mut Swarmd) -> Result<()> {
    let services = match args {
        [] => DEFAULT_SERVICES,
        [number] => {
            number.parse().with_context(|| format!("invalid number of services: {number}"))?
        }
        _ => anyhow::bail!("usage: cargo xtask bench scale [SERVICES]"),
    };
    anyhow::ensure!(services >= 2, "invalid number of services {services}: expected at least 2");

    let sample = SAMPLE_SIZE.min(services / 2);
    let mut first = Vec::new();
    let mut last = Vec::new();
    for _ in 0..RUNS {
        let seconds = measure_start_times(system, services)?;
        first.extend(&seconds[..sample]);
        last.extend(&seconds[services - sample..]);
    }

    let mut report = Report::default();
    let mut add = |label: String, unit, value| report.add(Metric::new(&label, unit, vec![value]));
    for (name, percent) in [("median", 50), ("p99", 99)] {
        let first = percentile(percent, &first);
        let last = percentile(percent, &last);
        add(format!("start {name}, first {sample} of {services} services"), "s", first);
        add(format!("start {name}, last {sample} of {services} services"), "s", last);
        add(format!("start {name}, last : first"), "", last / first);
    }

    println!("\n{}", report.table());
    Ok(())
}

/// Creates a new cluster and returns the start time of each service in seconds.
fn measure_start_times(system: &mut Swarmd, services: usize) -> Result<Vec<f64>> {
    system.up(NODES)?;
    process::capture(&mut system.cli_command(&CREATE_NETWORK_ARGS)?)?;
    measure::warm_up(system, NODES)?;

    let mut seconds = Vec::new();
    for number in 0..services {
        let name = format!("scale-{number}");
        let flags = ["--network", "scale"];
        seconds.push(measure::time_service_create(system, &name, TASKS_PER_SERVICE, &flags)?);
    }
    Ok(seconds)
}

/// Returns the nearest-rank percentile of the values.
fn percentile(percent: usize, values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let index = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(index).copied().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_nearest_rank_percentile() {
        let values: Vec<f64> = (1..=100).map(f64::from).collect();
        assert_eq!(percentile(99, &values), 99.0);
        assert_eq!(percentile(50, &values), 50.0);
        assert_eq!(percentile(99, &values[..50]), 50.0);
    }
}
