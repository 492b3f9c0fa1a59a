//! Base heartbeat and election timeouts, and the limits for extending them under load.

use std::time::Duration;

use swarm_throttle::Backoff;

/// Default interval between heartbeats, which cause most of the CPU usage of an idle manager.
pub(crate) const DEFAULT_HEARTBEAT: Duration = Duration::from_millis(250);
/// Default election timeout range, chosen so that writes resume within 2 s of a leader failure.
pub(crate) const DEFAULT_ELECTION_TIMEOUT: (Duration, Duration) =
    (Duration::from_millis(1000), Duration::from_millis(1500));
/// Maximum election timeout, as a multiple of the base timeout.
const MAX_TIMEOUT_FACTOR: u32 = 4;
/// Maximum ratio of the delay between failed elections to the first such delay.
const MAX_BACKOFF_FACTOR: u32 = 4;

/// Base timeouts of a healthy group.
///
/// The election timeout is the minimum time without leader contact before a member starts an
/// election. If the leader extends it, the upper bound grows by the same factor. Each member picks
/// a random value between the two bounds to avoid split votes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// Interval between heartbeats.
    pub(crate) heartbeat_interval: Duration,
    /// Lower and upper bound of the base election timeout.
    pub(crate) election_range: (Duration, Duration),
}

impl Timeouts {
    /// Clamps a requested election timeout to the allowed range.
    pub(crate) fn clamp_election_timeout(&self, requested: Duration) -> Duration {
        requested.clamp(self.election_range.0, self.max_timeout())
    }

    /// Returns the maximum election timeout that a leader can request.
    pub(crate) fn max_timeout(&self) -> Duration {
        self.election_range.0 * MAX_TIMEOUT_FACTOR
    }

    /// Returns the maximum time that one tick of a follower counts toward its timeout. A follower
    /// whose tick is later than that was not running. At 30% of the minimum timeout, a single
    /// pause cannot make the timer expire; by default, it is slightly above the heartbeat interval.
    pub(crate) fn max_tick(&self) -> Duration {
        self.election_range.0 * 3 / 10
    }

    /// Returns the randomized timeout for a `jitter` between 0 and 1.
    pub(crate) fn with_jitter(&self, election_timeout: Duration, jitter: f64) -> Duration {
        // At the maximum jitter, the timeout grows by the ratio of the upper to the lower bound.
        let (min, max) = self.election_range;
        let spread = max.as_secs_f64() / min.as_secs_f64() - 1.0;
        election_timeout.mul_f64(1.0 + spread * jitter)
    }

    /// Returns the longest timeout that any member can pick for `election_timeout`.
    pub(crate) fn with_max_jitter(&self, election_timeout: Duration) -> Duration {
        self.with_jitter(election_timeout, 1.0)
    }

    /// Returns the delay before the next election after `attempts` failed elections.
    pub(crate) fn election_backoff(&self, attempts: u32, jitter: f64) -> Duration {
        // There is no leader to protect, so the first delay is shorter than an election timeout:
        // between 250 and 750 ms with the default range.
        let min = self.election_range.0 / 4;
        let max = self.election_range.1 / 2;
        let first = min + max.saturating_sub(min).mul_f64(jitter);
        Backoff::new(first, first * MAX_BACKOFF_FACTOR).delay(attempts)
    }

    /// Returns the time after the last leader contact during which followers reject other
    /// candidates. It is a quarter shorter than the election timeout, so that the other followers
    /// are ready to vote when the first one starts an election.
    pub(crate) fn leader_stickiness(election_timeout: Duration) -> Duration {
        election_timeout * 3 / 4
    }
}
