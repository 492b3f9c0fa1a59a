//! The decision for one step of a canary release, from the comparison of the versions and the elapsed time. Pure.

use std::time::Duration;

use swarm_api::{CanaryConfig, CanaryVerdict, duration};

use super::analysis::Comparison;

/// Progress of a step, as measured by the current leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    /// Time since the new version first received the step's full share or, until then, since the step started.
    pub elapsed: Duration,
    /// Whether the new version receives the step's full share.
    pub has_full_share: bool,
    /// Whether an earlier measurement of this step found a higher latency.
    pub is_repeated: bool,
}

/// State of a step, with an explanation.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Decision {
    /// `None` if the step continues.
    pub verdict: Option<CanaryVerdict>,
    /// Whether the counts must be discarded and the step measured again.
    pub repeat: bool,
    pub cause: String,
}

/// Decides whether a step has ended. Errors end it at once. Latency counts only after the interval, and only if a second
/// measurement confirms it: a warm-up or a stall delays many requests together, which the confidence bounds take for proof.
pub(super) fn decide(
    config: &CanaryConfig,
    comparison: &Comparison,
    progress: Progress,
) -> Decision {
    use CanaryVerdict::{Fail, InsufficientTraffic, Pass};
    let waiting = |cause: String| Decision { verdict: None, repeat: false, cause };
    let ended = |verdict, cause: &str| Decision { verdict: Some(verdict), ..waiting(cause.into()) };
    let interval = config.step_interval();
    let deadline = interval + config.step_timeout();
    let left_until = |end: Duration| {
        let seconds = end.saturating_sub(progress.elapsed).as_secs_f64().ceil();
        duration::format(Duration::from_secs_f64(seconds))
    };
    let (is_due, is_overdue) = (progress.elapsed >= interval, progress.elapsed >= deadline);
    match (comparison.errors, comparison.latency) {
        (Fail, _) => ended(Fail, "the error rate has increased"),
        (_, Fail) if is_due && progress.is_repeated => ended(Fail, "the latency has increased"),
        (_, Fail) if is_due => {
            Decision { repeat: true, ..waiting("the latency was higher, measuring again".into()) }
        }
        _ if !progress.has_full_share && is_overdue => {
            ended(InsufficientTraffic, "insufficient traffic, because canary tasks are not running")
        }
        _ if !progress.has_full_share => waiting("waiting for canary tasks".into()),
        _ if !is_due => waiting(format!("measuring for another {}", left_until(interval))),
        (Pass, Pass) => ended(Pass, "no regression"),
        _ if is_overdue => ended(InsufficientTraffic, "insufficient traffic for a verdict"),
        _ => waiting(format!("insufficient traffic, waiting up to {}", left_until(deadline))),
    }
}

#[cfg(test)]
mod tests;
