//! The case `cluster/churn`: a lab of three managers creates and removes one service repeatedly.
//! Reports the first manager's memory after each quarter of the cycles, which shows whether it
//! levels off.

use anyhow::{Result, ensure};

use super::case::Settings;
use super::cluster::parse_count;
use super::report::{Metric, Report};
use super::system::{IMAGE, Swarmd, System};
use crate::process;

const MANAGERS: usize = 3;
const DEFAULT_CYCLES: usize = 2000;
const SAMPLES: usize = 4;
const SERVICE: &str = "churn";

/// Runs the case with the argument `[CYCLES]`.
pub fn measure(system: &mut Swarmd, settings: &Settings, report: &mut Report) -> Result<()> {
    ensure!(settings.args.len() <= 1, "too many arguments: expected [CYCLES]");
    let default_cycles = settings.size(SAMPLES, DEFAULT_CYCLES);
    let cycles = parse_count(settings.args.first(), "cycles", default_cycles)?;
    let cycles_per_sample = cycles.div_ceil(SAMPLES);

    system.up(MANAGERS)?;
    let mut create = system.cli_command(&["service", "create", "--detach", "--name", SERVICE])?;
    create.args(["--stop-signal", "KILL", IMAGE, "sleep", "1000"]);
    let mut remove = system.cli_command(&["service", "rm", SERVICE])?;

    add_sample(system, 0, report)?;
    for sample in 1..=SAMPLES {
        for _ in 0..cycles_per_sample {
            process::capture(&mut create)?;
            process::capture(&mut remove)?;
        }
        add_sample(system, sample * cycles_per_sample, report)?;
    }
    Ok(())
}

fn add_sample(system: &Swarmd, cycles: usize, report: &mut Report) -> Result<()> {
    let mebibytes = system.measure_memory()?.anonymous_kib as f64 / 1024.0;
    let label = format!("anonymous memory of a manager after {cycles} cycles");
    report.add(Metric::new(&label, "MiB", vec![mebibytes]));
    Ok(())
}
