//! Leader-side timer. Tracks quorum heartbeat latency to derive the requested election timeout and
//! to pause heartbeats after quorum loss. The caller supplies the current time.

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
    /// Highest latency in the current and the previous window.
    max_latency: [Duration; 2],
    window_start: Instant,
}

impl LeaderTimer {
    /// Creates the timer for a newly elected leader, starting with the followers' current election
    /// timeout.
    pub(super) fn new(timeouts: Timeouts, now: Instant, election_timeout: Duration) -> Self {
        let max_latency = [election_timeout / LATENCY_FACTOR, Duration::ZERO];
        Self { timeouts, ack_age: Duration::ZERO, last_tick: now, max_latency, window_start: now }
    }

    /// Records the age of the newest quorum-acknowledged heartbeat, or `None` if no heartbeat was
    /// acknowledged yet.
    pub(super) fn tick(&mut self, now: Instant, ack_age: Option<Duration>) {
        if now - self.window_start >= LATENCY_WINDOW {
            self.max_latency = [Duration::ZERO, self.max_latency[0]];
            self.window_start = now;
        }

        let ack_age = ack_age.unwrap_or_else(|| self.current_ack_age(now));
        // The age grows until an acknowledgment arrives. A gap above the maximum timeout is an
        // outage and is not recorded as latency.
        if ack_age < self.ack_age && self.ack_age <= self.timeouts.max_timeout() {
            self.max_latency[0] = self.max_latency[0].max(self.ack_age);
        }

        self.ack_age = ack_age;
        self.last_tick = now;
    }

    /// Returns the election timeout to request from followers.
    pub(super) fn election_timeout(&self) -> Duration {
        self.timeouts
            .clamp_election_timeout(self.max_latency[0].max(self.max_latency[1]) * LATENCY_FACTOR)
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
        let period = self.timeouts.with_jitter(self.election_timeout(), 1.0);
        let periods = self.current_ack_age(now).as_nanos() / period.as_nanos().max(1);
        periods % 2 == 1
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
