//! Delays between polls. Pure: `random` is a number from 0 to 1.

use std::time::Duration;

/// Delay after the first temporary error. It doubles with each further error.
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// Range of the longest delay between retries. Within it, the limit is the poll interval.
const RETRY_LIMITS: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));
/// Period over which a new leader spreads the first polls.
const STARTUP_SPREAD: Duration = Duration::from_secs(30);
/// Fraction by which a delay is randomly shortened, so that stacks do not poll a server simultaneously.
const JITTER: f64 = 0.2;

/// Returns the delay before a new leader polls a stack that has no unfinished sync.
pub fn first_delay(interval: Duration, random: f64) -> Duration {
    interval.min(STARTUP_SPREAD).mul_f64(random)
}

/// Returns the delay after a poll. `failures` is the number of consecutive temporary errors.
pub fn next_delay(interval: Duration, failures: u32, random: f64) -> Duration {
    let delay = match failures.checked_sub(1) {
        None => interval,
        Some(doublings) => FIRST_RETRY
            .saturating_mul(2u32.saturating_pow(doublings))
            .min(interval.clamp(RETRY_LIMITS.0, RETRY_LIMITS.1)),
    };
    delay.mul_f64(1.0 - JITTER * random)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_back_off_up_to_a_limit() {
        let seconds =
            |interval, failures| next_delay(Duration::from_secs(interval), failures, 0.0).as_secs();
        let delays = [0, 1, 2, 3, 9, u32::MAX].map(|failures| seconds(180, failures));
        assert_eq!(delays, [180, 1, 2, 4, 180, 180]);
        assert_eq!((seconds(1, 99), seconds(86_400, 99)), (30, 600));
        assert!(next_delay(Duration::from_secs(100), 0, 1.0) < Duration::from_secs(81));
    }
}
