//! Join rate limit, which prevents a stolen join token from filling the managers' stores.

use crate::rate_limit::RateLimiter;

/// Number of nodes that may join in a burst, for example during scripted setup.
const BURST: u32 = 200;
/// Minimum interval between joins once the burst is exhausted, in milliseconds.
const JOIN_INTERVAL_MS: u64 = 200;
/// Maximum number of nodes, including down nodes. At this size the heartbeat period is ten seconds.
pub const MAX_NODES: usize = 10_000;

/// Rate limiter for node joins.
pub type JoinRateLimiter = RateLimiter<BURST, JOIN_INTERVAL_MS>;

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    const JOIN_INTERVAL: Duration = Duration::from_millis(JOIN_INTERVAL_MS);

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
