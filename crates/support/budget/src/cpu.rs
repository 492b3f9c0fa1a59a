//! A token bucket of CPU time. Work is charged after it has run, so the balance can become
//! negative. The caller supplies the current time.

use std::time::Duration;

use tokio::time::Instant;

/// Debt at which running work is throttled. New requests are rejected as soon as there is any debt,
/// so a caller receives an error before its work slows down.
const THROTTLE_DEBT_SECS: f64 = 0.25;
/// Maximum delay before one poll, in seconds. A throttled connection must still respond to
/// keepalive pings.
const MAX_THROTTLE_DELAY_SECS: f64 = 1.0;

/// The CPU time of one caller. All amounts are seconds.
#[derive(Debug)]
pub struct CpuBucket {
    balance: f64,
    updated_at: Instant,
    /// Seconds of CPU time earned per second.
    rate: f64,
    /// Limit of both credit and debt.
    burst: f64,
}

impl CpuBucket {
    /// Creates a full bucket.
    pub fn new(percent: u32, burst: Duration, now: Instant) -> Self {
        let burst = burst.as_secs_f64();
        Self { balance: burst, updated_at: now, rate: f64::from(percent) / 100.0, burst }
    }

    fn balance_at(&self, now: Instant) -> f64 {
        let earned = now.saturating_duration_since(self.updated_at).as_secs_f64() * self.rate;
        (self.balance + earned).min(self.burst)
    }

    /// Subtracts CPU time that was used.
    pub fn charge(&mut self, used: Duration, now: Instant) {
        self.balance = (self.balance_at(now) - used.as_secs_f64()).max(-self.burst);
        self.updated_at = now;
    }

    pub fn is_empty(&self, now: Instant) -> bool {
        self.balance_at(now) < 0.0
    }

    pub fn is_full(&self, now: Instant) -> bool {
        self.balance_at(now) >= self.burst
    }

    /// Returns the delay to apply to work in progress, if any.
    pub fn throttle_delay(&self, now: Instant) -> Option<Duration> {
        let excess_debt = -self.balance_at(now) - THROTTLE_DEBT_SECS;
        if excess_debt <= 0.0 {
            return None;
        }

        let secs_to_repay = excess_debt / self.rate;
        Some(Duration::from_secs_f64(secs_to_repay.min(MAX_THROTTLE_DELAY_SECS)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_rejects_then_throttles_then_refills() {
        let (start, millis) = (Instant::now(), Duration::from_millis);
        let mut bucket = CpuBucket::new(50, millis(2000), start);
        bucket.charge(millis(2000), start);
        assert!(!bucket.is_empty(start));
        bucket.charge(millis(125), start);
        assert!(bucket.is_empty(start) && bucket.throttle_delay(start).is_none());
        bucket.charge(millis(375), start);
        assert_eq!(bucket.throttle_delay(start), Some(millis(500)));
        assert!(bucket.is_empty(start + millis(999)) && !bucket.is_empty(start + millis(1000)));
        bucket.charge(millis(3_600_000), start);
        assert_eq!(bucket.throttle_delay(start), Some(millis(1000)));
        assert!(bucket.is_full(start + millis(8000)), "debt is limited to one burst");
    }
}
