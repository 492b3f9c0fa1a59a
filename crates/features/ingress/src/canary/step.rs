//! The decision for one step of a canary release, from the comparison of the versions and the
//! elapsed time. Pure.

use std::time::Duration;

use swarm_api::text::duration;
use swarm_api::{CanaryConfig, CanaryVerdict};

use super::analysis::Comparison;

/// Progress of a step, as measured by the current leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    /// Time since the new version first received the step's full share or, until then, since the
    /// step started.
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

impl Decision {
    fn waiting(cause: impl Into<String>) -> Self {
        Self { verdict: None, repeat: false, cause: cause.into() }
    }

    fn ended(verdict: CanaryVerdict, cause: &str) -> Self {
        Self { verdict: Some(verdict), repeat: false, cause: cause.into() }
    }
}

/// Decides whether a step has ended. Errors end it at once. Latency counts only after the interval,
/// and only if a second measurement confirms it: a warm-up or a stall delays many requests
/// together, which the confidence bounds take for proof.
pub(super) fn decide(
    config: &CanaryConfig,
    comparison: &Comparison,
    progress: Progress,
) -> Decision {
    use CanaryVerdict::{Fail, InsufficientTraffic, Pass};

    let interval = config.step_interval();
    let deadline = interval + config.step_timeout();
    let is_due = progress.elapsed >= interval;
    let is_overdue = progress.elapsed >= deadline;

    if comparison.errors == Fail {
        return Decision::ended(Fail, "the error rate has increased");
    }
    if comparison.latency == Fail && is_due {
        if progress.is_repeated {
            return Decision::ended(Fail, "the latency has increased");
        }
        return Decision {
            repeat: true,
            ..Decision::waiting("the latency was higher, measuring again")
        };
    }

    if !progress.has_full_share {
        if is_overdue {
            let cause = "insufficient traffic, because canary tasks are not running";
            return Decision::ended(InsufficientTraffic, cause);
        }
        return Decision::waiting("waiting for canary tasks");
    }

    if !is_due {
        let remaining = format_remaining(interval, progress.elapsed);
        Decision::waiting(format!("measuring for another {remaining}"))
    } else if comparison.errors == Pass && comparison.latency == Pass {
        Decision::ended(Pass, "no regression")
    } else if is_overdue {
        Decision::ended(InsufficientTraffic, "insufficient traffic for a verdict")
    } else {
        let remaining = format_remaining(deadline, progress.elapsed);
        Decision::waiting(format!("insufficient traffic, waiting up to {remaining}"))
    }
}

/// Formats the time from `elapsed` until `end`, rounded up to whole seconds.
fn format_remaining(end: Duration, elapsed: Duration) -> String {
    let seconds = end.saturating_sub(elapsed).as_secs_f64().ceil();
    duration::format(Duration::from_secs_f64(seconds))
}

#[cfg(test)]
mod tests;
