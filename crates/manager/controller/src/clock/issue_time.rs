//! Dates a new certificate. After a recent step it is unknown whether the clock was wrong before or
//! is wrong now, so the certificate must be valid at both times.

use std::time::{Duration, SystemTime};

use super::Clock;

/// Largest forward step that needs no earlier start, because every certificate is backdated by it.
const COVERED_STEP: Duration = Duration::from_secs(24 * 3600);

/// The times that a new certificate must cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IssueTime {
    /// The time at which the certificate counts as issued.
    pub start: SystemTime,
    /// Addition to its normal lifetime.
    pub extension: Duration,
}

impl IssueTime {
    /// Returns the dates for a clock that has not stepped.
    pub fn at(now: SystemTime) -> Self {
        Self { start: now, extension: Duration::ZERO }
    }
}

impl Clock {
    /// Returns the dates for a certificate that is issued now.
    pub fn issue_time(&self) -> IssueTime {
        let now = self.now();
        let accepted = self.accepted_time();

        let forward_step = now.saturating_duration_since(accepted);
        if forward_step > COVERED_STEP {
            IssueTime { start: accepted.into(), extension: forward_step }
        } else {
            IssueTime { start: now.into(), extension: self.lag() }
        }
    }
}
