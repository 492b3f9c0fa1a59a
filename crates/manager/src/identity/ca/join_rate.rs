//! Join rate limit, which prevents a stolen join token from filling the managers' stores.

use std::time::{Duration, SystemTime};

/// Number of nodes that may join in a burst, for example during scripted setup.
const BURST: u32 = 200;
/// Minimum interval between joins once the burst is exhausted.
const JOIN_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of nodes, including down nodes. At this size the heartbeat period is ten seconds.
pub const MAX_NODES: usize = 10_000;

/// Rate limiter for node joins.
#[derive(Default)]
pub struct JoinRateLimiter {
    /// Time at which all previous joins would have completed at the sustained rate.
    caught_up_at: Option<SystemTime>,
}

impl JoinRateLimiter {
    /// Returns whether a node may join now, and counts it if so.
    pub fn try_acquire(&mut self, now: SystemTime) -> bool {
        let burst_limit = now + JOIN_INTERVAL * BURST;
        // Clamp to the burst limit, so that setting the clock back does not block joins for long.
        let start = self.caught_up_at.unwrap_or(now).clamp(now, burst_limit);
        let is_allowed = start + JOIN_INTERVAL <= burst_limit;
        self.caught_up_at = Some(if is_allowed { start + JOIN_INTERVAL } else { start });
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_burst_then_sustained_rate() {
        let mut join_rate = JoinRateLimiter::default();
        let start = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        assert!((0..BURST).all(|_| join_rate.try_acquire(start)));
        assert!(!join_rate.try_acquire(start));
        assert!(join_rate.try_acquire(start + JOIN_INTERVAL));
        assert!(!join_rate.try_acquire(start + JOIN_INTERVAL));
        let day = Duration::from_secs(24 * 3600);
        assert!(!join_rate.try_acquire(start - day), "the clock was set back");
        assert!(join_rate.try_acquire(start - day + JOIN_INTERVAL));
        assert!((0..BURST).all(|_| join_rate.try_acquire(start + day)));
    }
}
