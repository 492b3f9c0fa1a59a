//! Delays between polls. Pure: `random` is a number from 0 to 1.

use std::time::Duration;

/// Range of the longest delay between retries. Within it, the limit is the poll interval.
const RETRY_LIMITS: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));
/// Period over which a new leader spreads the first polls.
const STARTUP_SPREAD: Duration = Duration::from_secs(30);
/// Fraction by which a delay is randomly shortened, so that stacks do not poll a server
/// simultaneously.
const JITTER: f64 = 0.2;

/// Returns the delay before a new leader polls a stack that has no unfinished sync.
pub fn first_delay(interval: Duration, random: f64) -> Duration {
    interval.min(STARTUP_SPREAD).mul_f64(random)
}

/// Returns the delay after a successful poll.
pub fn next_delay(interval: Duration, random: f64) -> Duration {
    interval.mul_f64(1.0 - JITTER * random)
}

/// Returns the longest delay after a temporary error.
pub fn retry_limit(interval: Duration) -> Duration {
    interval.clamp(RETRY_LIMITS.0, RETRY_LIMITS.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_back_off_up_to_a_limit() {
        let limits = [1, 180, 86_400].map(|s| retry_limit(Duration::from_secs(s)).as_secs());
        assert_eq!(limits, [30, 180, 600]);
        assert!(next_delay(Duration::from_secs(100), 1.0) < Duration::from_secs(81));
    }
}
