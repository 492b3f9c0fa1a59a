//! Follower-side election timer. The caller supplies the current time and the random jitter.
//!
//! Only time during which this member was running is counted. If an overloaded host does not
//! schedule the process for a while, it cannot receive heartbeats, so their absence is no evidence
//! of a leader failure.

use std::time::Duration;

use tokio::time::Instant;

use super::timeouts::Timeouts;

/// Election timer state of a follower.
pub(super) struct FollowerTimer {
    timeouts: Timeouts,
    /// Election timeout most recently requested by the leader.
    election_timeout: Duration,
    /// Whether a leader is known and has not timed out.
    has_leader: bool,
    /// Number of elections started since the last leader contact.
    election_attempts: u32,
    /// Position between the minimum and maximum timeout, from 0 to 1.
    jitter: f64,
    /// Time counted toward the timeout since the timer was last restarted.
    elapsed: Duration,
    last_tick: Instant,
}

impl FollowerTimer {
    /// Creates the timer for a member without a known leader.
    pub(super) fn new(timeouts: Timeouts, now: Instant, jitter: f64) -> Self {
        Self {
            timeouts,
            election_timeout: timeouts.election_range.0,
            has_leader: false,
            election_attempts: 0,
            jitter,
            elapsed: Duration::ZERO,
            last_tick: now,
        }
    }

    /// Records contact from the leader, optionally with a requested election timeout.
    pub(super) fn record_contact(&mut self, now: Instant, election_timeout: Option<Duration>) {
        if let Some(requested) = election_timeout {
            self.election_timeout = self.timeouts.clamp_election_timeout(requested);
        }
        self.has_leader = true;
        self.election_attempts = 0;
        self.restart(now);
    }

    /// Restarts the timer after voting for another candidate or stepping down, so that the
    /// candidate has time to win.
    pub(super) fn clear_leader(&mut self, now: Instant) {
        self.has_leader = false;
        self.restart(now);
    }

    fn restart(&mut self, now: Instant) {
        self.elapsed = Duration::ZERO;
        self.last_tick = now;
    }

    /// Advances the timer and returns whether to start an election. `jitter` generates the jitter
    /// for the next timeout.
    pub(super) fn advance(&mut self, now: Instant, jitter: impl FnOnce() -> f64) -> bool {
        self.elapsed += self.active_time(now);
        self.last_tick = now;

        let is_expired = self.elapsed >= self.current_timeout();
        if is_expired {
            self.clear_leader(now);
            self.election_attempts = self.election_attempts.saturating_add(1);
            self.jitter = jitter();
        }
        is_expired
    }

    /// Returns the delay until the next tick.
    pub(super) fn next_tick_delay(&self) -> Duration {
        self.current_timeout().saturating_sub(self.elapsed).min(self.timeouts.heartbeat_interval)
    }

    /// Returns whether the leader is considered alive, in which case other candidates are rejected.
    pub(super) fn has_live_leader(&self, now: Instant) -> bool {
        self.has_leader
            && self.elapsed + self.active_time(now)
                < Timeouts::leader_stickiness(self.election_timeout)
    }

    /// Returns whether the timer has expired since the last leader contact.
    pub(super) fn has_expired(&self) -> bool {
        self.election_attempts > 0
    }

    pub(super) fn election_timeout(&self) -> Duration {
        self.election_timeout
    }

    fn current_timeout(&self) -> Duration {
        if self.has_leader {
            self.timeouts.with_jitter(self.election_timeout, self.jitter)
        } else {
            self.timeouts.election_backoff(self.election_attempts, self.jitter)
        }
    }

    /// Returns the part of the time since the last tick during which this member could receive
    /// heartbeats.
    fn active_time(&self, now: Instant) -> Duration {
        (now - self.last_tick).min(self.timeouts.max_tick())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUTS: Timeouts = Timeouts {
        heartbeat_interval: Duration::from_millis(150),
        election_range: (Duration::from_millis(1000), Duration::from_millis(1500)),
    };

    fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Returns the time from the last leader contact to the next election, with a jitter of 0.5 and
    /// every wakeup delayed by `wakeup_delay`.
    fn time_to_election(
        follower: &mut FollowerTimer,
        last_contact: Instant,
        wakeup_delay: Duration,
    ) -> Duration {
        let mut now = last_contact;
        loop {
            now += follower.next_tick_delay() + wakeup_delay;
            if follower.advance(now, || 0.5) {
                return now - last_contact;
            }
        }
    }

    fn new_follower(now: Instant) -> FollowerTimer {
        let mut follower = FollowerTimer::new(TIMEOUTS, now, 0.5);
        follower.record_contact(now, None);
        follower
    }

    #[test]
    fn starts_election_after_default_timeout() {
        let now = Instant::now();
        let mut follower = new_follower(now);
        assert_eq!(time_to_election(&mut follower, now, Duration::ZERO), millis(1250));
        // The first election failed, so the next one follows quickly.
        let next = now + millis(1250);
        assert_eq!(time_to_election(&mut follower, next, Duration::ZERO), millis(500));
        // Back off, because votes may be slow on this machine.
        let next = next + millis(500);
        assert_eq!(time_to_election(&mut follower, next, Duration::ZERO), millis(1000));
    }

    #[test]
    fn ignores_time_while_suspended() {
        let now = Instant::now();
        let mut follower = new_follower(now);
        let resumed_at = now + Duration::from_secs(60);
        assert!(!follower.advance(resumed_at, || 0.5));
        assert!(
            follower.has_live_leader(resumed_at),
            "should not vote for another suspended member"
        );
    }

    #[test]
    fn delayed_member_still_starts_election() {
        let now = Instant::now();
        let elapsed = time_to_election(&mut new_follower(now), now, millis(500));
        assert!((millis(2500)..millis(4000)).contains(&elapsed), "{elapsed:?}");
    }

    #[test]
    fn honors_requested_timeout_up_to_maximum() {
        let now = Instant::now();
        let mut follower = new_follower(now);
        follower.record_contact(now, Some(millis(2000)));
        assert!(follower.has_live_leader(now + millis(250)));
        assert_eq!(time_to_election(&mut follower, now, Duration::ZERO), millis(2500));
        follower.record_contact(now, Some(Duration::from_secs(3600)));
        assert_eq!(time_to_election(&mut follower, now, Duration::ZERO), millis(5000));
    }

    #[test]
    fn granting_vote_clears_previous_leader() {
        let now = Instant::now();
        let mut follower = new_follower(now);
        assert!(follower.has_live_leader(now));
        follower.clear_leader(now);
        assert!(!follower.has_live_leader(now));
    }
}
