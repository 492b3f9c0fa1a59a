//! A token bucket, which allows a burst of events and then a sustained rate.

use std::time::{Duration, Instant, SystemTime};

/// A rate limit. It is separate from [`RateLimiter`] because many clients share one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rate {
    /// Number of events that are allowed at once.
    pub burst: u32,
    /// Time between events once the burst is exhausted.
    pub interval: Duration,
}

/// A reading of a clock.
pub trait Time: Copy {
    /// Returns the time since `earlier`, or zero if the clock was set back.
    fn since(self, earlier: Self) -> Duration;
}

impl Time for Instant {
    fn since(self, earlier: Self) -> Duration {
        self.saturating_duration_since(earlier)
    }
}

impl Time for SystemTime {
    fn since(self, earlier: Self) -> Duration {
        self.duration_since(earlier).unwrap_or_default()
    }
}

/// The bucket of one client, which starts full. Every call must pass the same [`Rate`].
#[derive(Clone, Copy, Debug)]
pub struct RateLimiter<T> {
    updated_at: Option<T>,
    /// Time from `updated_at` until the bucket is full.
    refill_time: Duration,
}

impl<T> Default for RateLimiter<T> {
    fn default() -> Self {
        Self { updated_at: None, refill_time: Duration::ZERO }
    }
}

impl<T: Time> RateLimiter<T> {
    /// Returns whether an event is allowed now, and counts it if so.
    pub fn try_acquire(&mut self, rate: Rate, now: T) -> bool {
        // A rejected event also updates the time. Otherwise, setting the clock back by a day would
        // block events for a day.
        self.refill_time = self.refill_time_at(now);
        self.updated_at = Some(now);

        let is_allowed = self.retry_after(rate, now).is_zero();
        if is_allowed {
            self.refill_time = self.refill_time.saturating_add(rate.interval);
        }
        is_allowed
    }

    /// Returns the time until the next event is allowed, which is zero if it is allowed now.
    pub fn retry_after(&self, rate: Rate, now: T) -> Duration {
        let capacity = rate.interval.saturating_mul(rate.burst);
        self.refill_time_at(now).saturating_add(rate.interval).saturating_sub(capacity)
    }

    /// Returns whether the bucket is full, so that discarding it has no effect.
    pub fn is_idle(&self, now: T) -> bool {
        self.refill_time_at(now).is_zero()
    }

    fn refill_time_at(&self, now: T) -> Duration {
        let elapsed = self.updated_at.map_or(Duration::ZERO, |updated_at| now.since(updated_at));
        self.refill_time.saturating_sub(elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: Rate = Rate { burst: 3, interval: Duration::from_secs(2) };
    const START: SystemTime = SystemTime::UNIX_EPOCH;
    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn count_allowed(limiter: &mut RateLimiter<SystemTime>, now: SystemTime) -> usize {
        (0..10).filter(|_| limiter.try_acquire(RATE, now)).count()
    }

    #[test]
    fn allows_burst_then_sustained_rate() {
        let mut limiter = RateLimiter::default();
        assert_eq!(count_allowed(&mut limiter, START), 3);
        assert_eq!(limiter.retry_after(RATE, START), RATE.interval);
        assert_eq!(count_allowed(&mut limiter, START + RATE.interval), 1);

        assert!(!limiter.is_idle(START + RATE.interval * 3));
        assert!(limiter.is_idle(START + RATE.interval * 4));
        assert_eq!(count_allowed(&mut limiter, START + DAY), 3);
    }

    #[test]
    fn setting_the_clock_back_blocks_for_one_interval() {
        let mut limiter = RateLimiter::default();
        assert_eq!(count_allowed(&mut limiter, START + DAY), 3);
        assert_eq!(count_allowed(&mut limiter, START), 0);
        assert_eq!(count_allowed(&mut limiter, START + RATE.interval), 1);
    }
}
