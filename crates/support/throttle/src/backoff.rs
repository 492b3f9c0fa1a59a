//! Delays that grow exponentially up to a limit, for retries and polling.

use std::time::Duration;

/// A policy for the delays between attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    factor: u32,
}

impl Backoff {
    /// Creates a policy that starts at `min` and doubles. No delay exceeds `max`.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, factor: 2 }
    }

    /// Multiplies each delay by `factor` instead of doubling it.
    pub const fn with_factor(self, factor: u32) -> Self {
        Self { factor, ..self }
    }

    /// Returns the delay after `failures` consecutive failures. It is the minimum for 0 and 1.
    pub fn delay(self, failures: u32) -> Duration {
        let growth = self.factor.saturating_pow(failures.saturating_sub(1));
        self.min.saturating_mul(growth).min(self.max)
    }

    /// Returns the delay that follows `previous`. The minimum follows a delay of zero.
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(self.factor).max(self.min).min(self.max)
    }

    /// Returns the sequence of delays, for a loop that does not count its failures.
    pub const fn delays(self) -> Delays {
        Delays { backoff: self, previous: Duration::ZERO }
    }
}

/// The endless sequence of a policy's delays. [`Iterator::take`] limits the number of retries.
#[derive(Clone, Debug)]
pub struct Delays {
    backoff: Backoff,
    previous: Duration,
}

impl Delays {
    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.previous = self.backoff.after(self.previous);
        self.previous
    }

    /// Starts again at the minimum.
    pub fn reset(&mut self) {
        self.previous = Duration::ZERO;
    }
}

impl Iterator for Delays {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(self.next_delay())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

    #[test]
    fn delay_grows_up_to_the_limit() {
        let seconds = [0, 1, 2, 4, 5, u32::MAX].map(|failures| BACKOFF.delay(failures).as_secs());
        assert_eq!(seconds, [1, 1, 2, 8, 10, 10]);
        assert_eq!(BACKOFF.with_factor(3).delay(3), Duration::from_secs(9));
    }

    #[test]
    fn sequence_matches_the_failure_count_until_reset() {
        let mut delays = BACKOFF.delays();
        for failures in 1..100 {
            assert_eq!(delays.next_delay(), BACKOFF.delay(failures));
        }

        delays.reset();
        assert_eq!(delays.next_delay(), BACKOFF.delay(1));
    }
}
