//! Rate limiter that allows a burst and then a sustained rate.

use std::time::{Duration, SystemTime};

/// Rate limiter that allows `BURST` events at once, and then one every `INTERVAL_MS` milliseconds.
#[derive(Clone, Copy, Default)]
pub struct RateLimiter<const BURST: u32, const INTERVAL_MS: u64> {
    /// Time at which all previous events would have completed at the sustained rate.
    caught_up_at: Option<SystemTime>,
}

impl<const BURST: u32, const INTERVAL_MS: u64> RateLimiter<BURST, INTERVAL_MS> {
    /// Returns whether an event is allowed now, and counts it if so.
    pub fn try_acquire(&mut self, now: SystemTime) -> bool {
        let interval = Duration::from_millis(INTERVAL_MS);
        let burst_limit = now + interval * BURST;
        // Clamp to the burst limit, so that setting the clock back does not block events for long.
        let start = self.caught_up_at.unwrap_or(now).clamp(now, burst_limit);
        let is_allowed = start + interval <= burst_limit;
        self.caught_up_at = Some(if is_allowed { start + interval } else { start });
        is_allowed
    }

    /// Returns whether the whole burst is available, as for a new limiter.
    pub fn is_idle(&self, now: SystemTime) -> bool {
        self.caught_up_at.is_none_or(|time| time <= now)
    }
}
