//! Turns events that samples find into conditions that change rarely. Performs no I/O.

use std::time::Duration;

use tokio::time::Instant;

/// Time for which a limit is reported after it was last reached.
const LIMIT_RETENTION: Duration = Duration::from_secs(5 * 60);

/// The last time at which a limit was reached, with a value that describes it.
#[derive(Debug, Default)]
pub(super) struct ReachedLimit(Option<(u64, Instant)>);

impl ReachedLimit {
    /// Records a sample, and returns the value while the limit is reported.
    pub(super) fn record(&mut self, reached: Option<u64>, now: Instant) -> Option<u64> {
        if let Some(value) = reached {
            self.0 = Some((value, now));
        }
        self.0.filter(|(_, time)| now - *time < LIMIT_RETENTION).map(|(value, _)| value)
    }
}
