//! How long a group waits for its leader: the times of one that keeps up, and how far they stretch for one that does not.

use std::time::Duration;

/// What a leader may ask for at most, as a multiple of the usual.
const MAX_TIMEOUT_FACTOR: u32 = 4;
/// How often the time between elections doubles that nobody wins.
const MAX_BACKOFF_EXPONENT: u32 = 2;

/// The times of a group that keeps up.
///
/// **Patience** is the shortest silence of a leader after which anybody calls an election. The longest is longer by the same
/// share as in `election`, and members draw their own between the two, so that they seldom stand at once.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// Between two heartbeats of a leader.
    pub(crate) heartbeat: Duration,
    /// The usual patience, and the longest silence that goes with it.
    pub(crate) election: (Duration, Duration),
}

impl Timeouts {
    /// The patience of a group whose leader asked for `wanted`.
    pub(crate) fn election_timeout(&self, requested: Duration) -> Duration {
        requested.clamp(self.election.0, self.max_timeout())
    }

    /// No leader gets more patience.
    pub(crate) fn max_timeout(&self) -> Duration {
        self.election.0 * MAX_TIMEOUT_FACTOR
    }

    /// The silence that belongs to a draw from 0 to 1.
    pub(crate) fn with_jitter(&self, election_timeout: Duration, jitter: f64) -> Duration {
        let (min, max) = self.election;
        let spread = max.as_secs_f64() / min.as_secs_f64() - 1.0;
        election_timeout.mul_f64(1.0 + spread * jitter)
    }

    /// How long a member that has called so many elections in vain waits for the last one, before it calls another.
    pub(crate) fn election_backoff(&self, attempts: u32, jitter: f64) -> Duration {
        let (min, max) = (self.election.0 / 4, self.election.1 / 2);
        let first = min + max.saturating_sub(min).mul_f64(jitter);
        first * (1 << attempts.saturating_sub(1).min(MAX_BACKOFF_EXPONENT))
    }

    /// For so long after its last word a leader is sure of its followers: they vote for nobody else.
    pub(crate) fn sticky_period(election_timeout: Duration) -> Duration {
        election_timeout * 3 / 4
    }
}
