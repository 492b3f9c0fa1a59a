//! Leader-side timer. Tracks quorum heartbeat latency to derive the requested election timeout and
//! to pause heartbeats after quorum loss. The caller supplies the current time.
//!
//! Both are based on the *ack age*: the age of the newest heartbeat that a quorum has acknowledged.
//! It grows steadily, and drops when a newer heartbeat is acknowledged. Its peak before a drop is
//! the *latency*. If it keeps growing, the leader has lost its quorum.

use std::time::Duration;

use tokio::time::Instant;

use super::timeouts::Timeouts;

/// The requested election timeout is at least this multiple of the highest recent latency.
const LATENCY_FACTOR: u32 = 3;
/// Length of a latency window. Samples expire after one to two windows.
const LATENCY_WINDOW: Duration = Duration::from_secs(60);

/// Heartbeat latency statistics of a leader.
pub(super) struct LeaderTimer {
    timeouts: Timeouts,
    /// Age of the newest quorum-acknowledged heartbeat at the last tick.
    ack_age: Duration,
    last_tick: Instant,
    /// Highest latency since `window_start`.
    current_max_latency: Duration,
    /// Highest latency in the window before.
    previous_max_latency: Duration,
    window_start: Instant,
}

impl LeaderTimer {
    /// Creates the timer for a newly elected leader, starting with the followers' current election
    /// timeout.
    pub(super) fn new(timeouts: Timeouts, now: Instant, election_timeout: Duration) -> Self {
        Self {
            timeouts,
            ack_age: Duration::ZERO,
            last_tick: now,
            // Start with the latency for which `Self::election_timeout` returns the same timeout.
            current_max_latency: election_timeout / LATENCY_FACTOR,
            previous_max_latency: Duration::ZERO,
            window_start: now,
        }
    }

    /// Records the age of the newest quorum-acknowledged heartbeat, or `None` if no heartbeat was
    /// acknowledged yet.
    pub(super) fn tick(&mut self, now: Instant, ack_age: Option<Duration>) {
        if now - self.window_start >= LATENCY_WINDOW {
            self.previous_max_latency = self.current_max_latency;
            self.current_max_latency = Duration::ZERO;
            self.window_start = now;
        }

        let ack_age = ack_age.unwrap_or_else(|| self.current_ack_age(now));

        // If the age has dropped, an acknowledgment has arrived and the last age was a peak. A
        // peak above the maximum timeout was an outage, which says nothing about the latency.
        let has_new_ack = ack_age < self.ack_age;
        let was_outage = self.ack_age > self.timeouts.max_timeout();
        if has_new_ack && !was_outage {
            self.current_max_latency = self.current_max_latency.max(self.ack_age);
        }

        self.ack_age = ack_age;
        self.last_tick = now;
    }

    /// Returns the election timeout to request from followers.
    pub(super) fn election_timeout(&self) -> Duration {
        let max_latency = self.current_max_latency.max(self.previous_max_latency);
        self.timeouts.clamp_election_timeout(max_latency * LATENCY_FACTOR)
    }

    /// Returns whether a quorum is still guaranteed to reject other candidates.
    pub(super) fn has_quorum_lease(&self, now: Instant) -> bool {
        self.current_ack_age(now) < Timeouts::leader_stickiness(self.election_timeout())
    }

    /// Returns whether heartbeats are paused. After quorum loss, the followers that are still
    /// reachable may be needed to elect a new leader, but they do not vote while they receive
    /// heartbeats. The leader therefore alternates between pausing and sending, for one election
    /// timeout each.
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        // Period 0 is normal operation. The leader pauses in periods 1, 3, 5 and so on.
        let period = self.timeouts.with_max_jitter(self.election_timeout());
        let period_number = self.current_ack_age(now).as_nanos() / period.as_nanos().max(1);
        period_number % 2 == 1
    }

    /// Returns the current age of the newest quorum-acknowledged heartbeat.
    fn current_ack_age(&self, now: Instant) -> Duration {
        self.ack_age + (now - self.last_tick)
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

    /// Simulates `seconds` of leadership with the specified heartbeat latency and one heartbeat in
    /// flight at a time. Returns the end time.
    fn run_leader(
        leader: &mut LeaderTimer,
        from: Instant,
        seconds: u64,
        latency_ms: u64,
    ) -> Instant {
        let (interval, gap) = (150, latency_ms.max(150));
        let ticks = (1..=seconds * 1000 / interval).map(|n| n * interval);
        for at in ticks {
            let sent = at.saturating_sub(latency_ms) / gap * gap;
            leader.tick(from + millis(at), Some(millis(at - sent)));
        }
        from + Duration::from_secs(seconds)
    }

    #[test]
    fn low_latency_keeps_default_timeout() {
        let now = Instant::now();
        let mut leader = LeaderTimer::new(TIMEOUTS, now, TIMEOUTS.election_range.0);
        run_leader(&mut leader, now, 300, 20);
        assert_eq!(leader.election_timeout(), TIMEOUTS.election_range.0);
    }

    #[test]
    fn high_latency_raises_timeout_until_window_expires() {
        let now = Instant::now();
        let mut leader = LeaderTimer::new(TIMEOUTS, now, TIMEOUTS.election_range.0);
        let now = run_leader(&mut leader, now, 10, 500);
        let requested = leader.election_timeout();
        assert!(requested >= millis(1500), "{requested:?}");
        let now = run_leader(&mut leader, now, 45, 20);
        assert_eq!(leader.election_timeout(), requested, "timeout should remain raised");
        run_leader(&mut leader, now, 100, 20);
        assert_eq!(leader.election_timeout(), TIMEOUTS.election_range.0);
    }

    #[test]
    fn long_outage_does_not_raise_timeout() {
        let now = Instant::now();
        let mut leader = LeaderTimer::new(TIMEOUTS, now, TIMEOUTS.election_range.0);
        let recovered_at = now + Duration::from_secs(20);
        leader.tick(recovered_at, None);
        leader.tick(recovered_at, Some(Duration::ZERO));
        assert_eq!(leader.election_timeout(), TIMEOUTS.election_range.0);
    }

    #[test]
    fn leader_without_quorum_pauses_heartbeats() {
        let now = Instant::now();
        let leader = LeaderTimer::new(TIMEOUTS, now, TIMEOUTS.election_range.0);
        let states = [700, 800, 1600, 2900, 3100].map(|after| {
            let at = now + millis(after);
            (leader.has_quorum_lease(at), leader.is_paused(at))
        });
        let (leased, expired, paused) = ((true, false), (false, false), (false, true));
        assert_eq!(states, [leased, expired, paused, paused, expired]);
    }
}
