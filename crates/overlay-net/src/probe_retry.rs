//! Pacing and retransmission of probe packets. Attempts are counted instead of timed, so a stall of
//! the sender is not mistaken for packet loss, and slow responses extend the wait for the missing
//! ones.

use std::time::Duration;

/// Maximum number of packets sent before responses are read. Larger bursts overflow socket buffers
/// and device queues.
pub(crate) const BATCH_SIZE: usize = 16;
/// Time to wait for responses after each batch.
pub(crate) const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// Bounds of the time to wait for responses after each attempt.
const MIN_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_TIMEOUT: Duration = Duration::from_millis(500);
/// Number of consecutive attempts without a new response after which the remaining packets are
/// considered lost.
const MAX_FAILED_ATTEMPTS: u32 = 5;
const MAX_ATTEMPTS: u32 = 10;

/// Retransmission state of one probe.
#[derive(Debug, Default)]
pub(crate) struct Retry {
    attempts: u32,
    /// Attempts started since the last new response.
    failed_attempts: u32,
    max_round_trip: Duration,
}

impl Retry {
    /// Starts an attempt. Returns `false` if none is left.
    pub fn next_attempt(&mut self) -> bool {
        self.attempts += 1;
        self.failed_attempts += 1;
        self.attempts <= MAX_ATTEMPTS && self.failed_attempts <= MAX_FAILED_ATTEMPTS
    }

    /// Records a response that was still missing.
    pub fn record_response(&mut self, round_trip: Duration) {
        self.failed_attempts = 0;
        self.max_round_trip = self.max_round_trip.max(round_trip);
    }

    /// Returns the time to wait for responses after an attempt: twice the slowest round trip so
    /// far, within fixed bounds.
    pub fn timeout(&self) -> Duration {
        (self.max_round_trip * 2).clamp(MIN_TIMEOUT, MAX_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of attempts and the final timeout if every attempt gets a new response
    /// after `round_trip`.
    fn run(round_trip: Option<Duration>) -> (u32, Duration) {
        let (mut retry, mut attempts) = (Retry::default(), 0);
        while retry.next_attempt() {
            attempts += 1;
            if let Some(round_trip) = round_trip {
                retry.record_response(round_trip);
            }
        }
        (attempts, retry.timeout())
    }

    #[test]
    fn slow_responses_extend_the_probe_up_to_a_limit() {
        let millis = Duration::from_millis;
        assert_eq!(run(None), (MAX_FAILED_ATTEMPTS, MIN_TIMEOUT));
        assert_eq!(run(Some(millis(200))), (MAX_ATTEMPTS, millis(400)));
        assert_eq!(run(Some(millis(5000))), (MAX_ATTEMPTS, MAX_TIMEOUT));
    }
}
