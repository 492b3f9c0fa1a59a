//! Comparison of benchmark results with those of a baseline.
//!
//! If both were measured against the same peer, the leads over that peer are compared, which mostly
//! cancels the speed of the machine. Otherwise the values are compared, which requires a baseline
//! from the same machine.

use anyhow::{Result, ensure};

use super::metric::SUBJECT;
use super::report::Report;

/// Lowest accepted ratio to the baseline. Smaller changes cannot be distinguished from noise.
const MIN_RATIO: f64 = 0.8;

/// The change of one metric.
#[derive(Debug, PartialEq)]
struct Change<'a> {
    label: &'a str,
    /// Lead of the result over the baseline. `None` if it was not measured again.
    ratio: Option<f64>,
}

impl Change<'_> {
    fn is_regression(&self) -> bool {
        !self.ratio.is_some_and(|ratio| ratio >= MIN_RATIO)
    }
}

/// Prints the change of each metric of the baseline. Fails if one regressed or is missing.
pub fn check(current: &Report, baseline: &Report) -> Result<()> {
    let changes = compare(current, baseline);
    ensure!(!changes.is_empty(), "the baseline has no results for this project");

    println!("\nrelative to the baseline (higher is better):");
    for change in &changes {
        let ratio = change.ratio.map_or("missing".into(), |ratio| format!("{ratio:.2}x"));
        let flag = if change.is_regression() { "  REGRESSION" } else { "" };
        println!("{ratio:>8}  {}{flag}", change.label);
    }

    let count = changes.iter().filter(|change| change.is_regression()).count();
    ensure!(count == 0, "{count} of {} metrics regressed against the baseline", changes.len());
    Ok(())
}

/// Returns whether a metric of the baseline regressed or is missing.
pub fn has_regression(current: &Report, baseline: &Report) -> bool {
    compare(current, baseline).iter().any(Change::is_regression)
}

fn compare<'a>(current: &Report, baseline: &'a Report) -> Vec<Change<'a>> {
    let has_same_peer = current.peer() == baseline.peer();

    let mut changes = Vec::new();
    for label in baseline.labels() {
        let Some(before) = baseline.series(label, SUBJECT) else { continue };
        let ratio = match (current.lead(label), baseline.lead(label)) {
            (Some(lead), Some(previous_lead)) if has_same_peer => Some(lead / previous_lead),
            _ => current.series(label, SUBJECT).map(|after| after.lead_over(&before)),
        };
        changes.push(Change { label, ratio });
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::super::report::Metric;
    use super::*;

    fn report(unit: &str, values: &[(&str, f64)]) -> Report {
        let metric = |&(system, value)| Metric::for_system(system, "case", unit, vec![value]);
        values.iter().map(metric).collect()
    }

    #[test]
    fn slower_machine_is_not_a_regression() {
        let baseline = report("ms", &[("swarm", 10.0), ("docker", 100.0)]);
        assert!(check(&report("ms", &[("swarm", 20.0), ("docker", 200.0)]), &baseline).is_ok());
        assert!(check(&report("ms", &[("swarm", 20.0), ("docker", 100.0)]), &baseline).is_err());
    }

    #[test]
    fn compares_values_without_a_common_peer() {
        let baseline = report("Gbit/s", &[("swarm", 10.0), ("docker 28", 5.0)]);
        let current = report("Gbit/s", &[("swarm", 7.0), ("docker 29", 1.0)]);
        assert_eq!(compare(&current, &baseline), [Change { label: "case", ratio: Some(0.7) }]);
        assert!(check(&current, &baseline).is_err());
        assert!(check(&report("Gbit/s", &[("swarm", 30.0)]), &baseline).is_ok());
    }

    #[test]
    fn missing_results_fail() {
        let results = report("ms", &[("swarm", 10.0)]);
        assert!(check(&Report::default(), &results).is_err());
        assert!(check(&results, &report("ms", &[("docker", 1.0)])).is_err());
    }
}
