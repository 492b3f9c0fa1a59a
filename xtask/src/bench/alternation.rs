//! Measures two builds in turn, so that the processor and the load of the machine affect both.
//!
//! Single runs differ by more than the tolerance of [`baseline`], so among a hundred metrics, some
//! appear to have regressed after a few runs. Such a case gets more runs. None is discarded.

use anyhow::Result;

use super::baseline;
use super::report::Report;

/// The totals at which the results are judged, as multiples of the requested number of runs.
const STAGES: [usize; 3] = [1, 3, 5];

/// One side of the comparison.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Build {
    Current,
    Baseline,
}

/// The same number of runs of both builds.
#[derive(Debug, Default)]
pub struct Results {
    pub current: Report,
    pub baseline: Report,
}

/// Calls `run_case` at least `runs` times for each build, and more often while a metric appears to
/// have regressed.
pub fn measure(
    runs: usize,
    mut run_case: impl FnMut(Build, &mut Report) -> Result<()>,
) -> Result<Results> {
    let mut results = Results::default();
    let mut completed = 0;

    for multiple in STAGES {
        let total = multiple * runs;
        for run in completed..total {
            let mut turns =
                [(Build::Current, &mut results.current), (Build::Baseline, &mut results.baseline)];
            // The second build can benefit from the caches of the first, or pay for its cleanup.
            turns.rotate_left(run % 2);

            for (build, report) in turns {
                run_case(build, report)?;
            }
        }
        completed = total;

        if !baseline::has_regression(&results.current, &results.baseline) {
            break;
        }
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::super::report::Metric;
    use super::*;

    /// Measures a baseline that takes 10 ms, and a build that takes the `first` times and then
    /// `usual`. Returns the order of the runs, and whether the check passed.
    fn compare(first: &[f64], usual: f64) -> (Vec<Build>, bool) {
        let mut order = Vec::new();
        let mut first = first.iter().copied();

        let results = measure(3, |build, report| {
            order.push(build);
            let time = match build {
                Build::Current => first.next().unwrap_or(usual),
                Build::Baseline => 10.0,
            };
            report.add(Metric::new("start", "ms", vec![time]));
            Ok(())
        });

        let results = results.unwrap();
        (order, baseline::check(&results.current, &results.baseline).is_ok())
    }

    #[test]
    fn builds_take_turns_to_run_first() {
        use Build::{Baseline, Current};

        let (order, passed) = compare(&[], 10.0);
        assert_eq!(order, [Current, Baseline, Baseline, Current, Current, Baseline]);
        assert!(passed);
    }

    #[test]
    fn further_runs_outweigh_noise() {
        let (order, passed) = compare(&[20.0, 20.0], 10.0);
        assert_eq!((order.len(), passed), (2 * 9, true));
    }

    #[test]
    fn regression_fails_after_the_last_stage() {
        let (order, passed) = compare(&[], 13.0);
        assert_eq!((order.len(), passed), (2 * 15, false));
    }

    #[test]
    fn slow_runs_of_earlier_stages_still_count() {
        let (_, passed) = compare(&[20.0; 8], 10.0);
        assert!(!passed);
    }
}
