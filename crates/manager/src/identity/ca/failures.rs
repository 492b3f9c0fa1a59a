//! Rate limit for detailed error responses to invalid join tokens.

use std::time::{Duration, SystemTime};

/// Failures allowed per window, enough to cover typos.
const MAX_FAILURES: u32 = 30;
const WINDOW: Duration = Duration::from_secs(60);

/// Failure count for the current window.
#[derive(Default)]
pub struct FailureLimit {
    window_start: Option<SystemTime>,
    count: u32,
}

impl FailureLimit {
    /// Records a failure and returns whether it is within the limit.
    pub fn record_failure(&mut self, now: SystemTime) -> bool {
        let in_window = self
            .window_start
            .is_some_and(|since| now.duration_since(since).is_ok_and(|elapsed| elapsed < WINDOW));
        if !in_window {
            *self = Self { window_start: Some(now), count: 0 };
        }
        self.count = self.count.saturating_add(1);
        self.count <= MAX_FAILURES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_failures_per_window() {
        let mut limit = FailureLimit::default();
        let start = SystemTime::UNIX_EPOCH;
        assert!((0..MAX_FAILURES).all(|_| limit.record_failure(start)));
        assert!(!limit.record_failure(start));
        assert!(limit.record_failure(start + WINDOW));
    }
}
