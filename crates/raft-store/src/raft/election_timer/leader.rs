//! How long a leader waits for a majority to answer its heartbeats, and what follows from it: for how much patience it asks, and
//! when it lets others lead. Pure: time is passed in.

use std::time::Duration;

use tokio::time::Instant;

use super::timeouts::Timeouts;

/// A leader asks to be missed for no less than so many times the longest that it waited lately.
const LATENCY_FACTOR: u32 = 3;
/// Waits are forgotten after once to twice this time.
const WINDOW: Duration = Duration::from_secs(60);

/// What a leader knows of the answers to its heartbeats.
pub(super) struct LeaderTimer {
    timeouts: Timeouts,
    /// How old the newest heartbeat that a majority has answered was at the last look.
    ack_age: Duration,
    last_tick: Instant,
    /// The longest wait that ended in the present time of memory, and in the one before.
    max_latency: [Duration; 2],
    window_start: Instant,
}

impl LeaderTimer {
    /// Those of a leader that was just elected. It begins with the patience that its followers have.
    pub(super) fn new(timeouts: Timeouts, now: Instant, election_timeout: Duration) -> Self {
        let max_latency = [election_timeout / LATENCY_FACTOR, Duration::ZERO];
        Self { timeouts, ack_age: Duration::ZERO, last_tick: now, max_latency, window_start: now }
    }

    /// Takes in how long ago the newest heartbeat was sent that a majority has answered; `None`: it has answered none yet.
    pub(super) fn tick(&mut self, now: Instant, ack_age: Option<Duration>) {
        if now - self.window_start >= WINDOW {
            self.max_latency = [Duration::ZERO, self.max_latency[0]];
            self.window_start = now;
        }
        let ack_age = ack_age.unwrap_or_else(|| self.current_ack_age(now));
        // It grows until an answer comes. A majority that was away for longer than anybody would have waited was lost, not slow.
        if ack_age < self.ack_age && self.ack_age <= self.timeouts.max_timeout() {
            self.max_latency[0] = self.max_latency[0].max(self.ack_age);
        }
        self.ack_age = ack_age;
        self.last_tick = now;
    }

    /// The patience that it asks of its followers.
    pub(super) fn election_timeout(&self) -> Duration {
        self.timeouts
            .election_timeout(self.max_latency[0].max(self.max_latency[1]) * LATENCY_FACTOR)
    }

    /// Whether its followers are sure to follow it still.
    pub(super) fn has_quorum_lease(&self, now: Instant) -> bool {
        self.current_ack_age(now) < Timeouts::sticky_period(self.election_timeout())
    }

    /// Whether it keeps silent. Whom a leader without a majority still reaches may be needed to elect another, and votes for
    /// nobody while it hears a leader. So it is silent for the length of an election, tries again for as long, and so on.
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        let period = self.timeouts.with_jitter(self.election_timeout(), 1.0);
        let periods = self.current_ack_age(now).as_nanos() / period.as_nanos().max(1);
        periods % 2 == 1
    }

    /// For how long it has been waiting for a majority.
    fn current_ack_age(&self, now: Instant) -> Duration {
        self.ack_age + (now - self.last_tick)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUTS: Timeouts = Timeouts {
        heartbeat: Duration::from_millis(150),
        election: (Duration::from_millis(1000), Duration::from_millis(1500)),
    };

    fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Leads for this number of seconds, and is answered that long after each heartbeat; a heartbeat is sent when the one
    /// before was answered. Returns when that was.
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
        let mut leader = LeaderTimer::new(TIMEOUTS, now, TIMEOUTS.election.0);
        run_leader(&mut leader, now, 300, 20);
        assert_eq!(leader.election_timeout(), TIMEOUTS.election.0);
    }

    #[test]
    fn high_latency_raises_timeout_until_window_expires() {
        let now = Instant::now();
        let mut leader = LeaderTimer::new(TIMEOUTS, now, TIMEOUTS.election.0);
        let now = run_leader(&mut leader, now, 10, 500);
        let requested = leader.election_timeout();
        assert!(requested >= millis(1500), "{requested:?}");
        let now = run_leader(&mut leader, now, 45, 20);
        assert_eq!(leader.election_timeout(), requested, "it may happen again");
        run_leader(&mut leader, now, 100, 20);
        assert_eq!(leader.election_timeout(), TIMEOUTS.election.0);
    }

    #[test]
    fn long_outage_does_not_raise_timeout() {
        let now = Instant::now();
        let mut leader = LeaderTimer::new(TIMEOUTS, now, TIMEOUTS.election.0);
        let recovered_at = now + Duration::from_secs(20);
        leader.tick(recovered_at, None);
        leader.tick(recovered_at, Some(Duration::ZERO));
        assert_eq!(leader.election_timeout(), TIMEOUTS.election.0);
    }

    #[test]
    fn leader_without_quorum_pauses_heartbeats() {
        let now = Instant::now();
        let leader = LeaderTimer::new(TIMEOUTS, now, TIMEOUTS.election.0);
        let states = [700, 800, 1600, 2900, 3100].map(|after| {
            let at = now + millis(after);
            (leader.has_quorum_lease(at), leader.is_paused(at))
        });
        let (leased, expired, paused) = ((true, false), (false, false), (false, true));
        assert_eq!(states, [leased, expired, paused, paused, expired]);
    }
}
