//! When a leader sends heartbeats, and when a member calls an election.
//!
//! The library leaves both to this module, because its own timers take a busy machine for a dead leader. Here a member that
//! could not listen blames nobody for silence ([`silence`]), and a leader that is answered late asks for patience ([`answers`]).
//! Who is elected, and whether by a majority, remains the library's affair.

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use rand::RngExt;
use tokio::time::Instant;

use self::follower::FollowerTimer;
use self::leader::LeaderTimer;
use super::{Raft, Types};
use crate::disk::platform::Platform;

mod follower;
mod leader;
pub(crate) mod timeouts;

use timeouts::Timeouts;

/// Copies share it.
#[derive(Clone)]
pub(crate) struct ElectionTimer(Arc<Shared>);

struct Shared {
    platform: Platform,
    state: Mutex<State>,
}

struct State {
    timeouts: Timeouts,
    follower: FollowerTimer,
    /// While this member leads.
    leader: Option<LeaderTimer>,
}

/// What is due.
enum TimerEvent {
    Heartbeat,
    Election,
}

fn random_jitter() -> f64 {
    rand::rng().random_range(0.0..1.0)
}

impl ElectionTimer {
    pub(crate) fn new(timeouts: Timeouts, platform: Platform) -> Self {
        let follower = FollowerTimer::new(timeouts, Instant::now(), random_jitter());
        let state = Mutex::new(State { timeouts, follower, leader: None });
        Self(Arc::new(Shared { platform, state }))
    }

    /// Sees to heartbeats and elections until the core stops.
    pub(crate) async fn run(self, raft: Raft) {
        loop {
            let delay = self.0.state.lock().next_tick();
            self.0.platform.sleep(delay).await;
            let event = self.0.state.lock().tick(Instant::now(), &raft.metrics().borrow_watched());
            let result = match event {
                Some(TimerEvent::Heartbeat) => raft.trigger().heartbeat().await,
                Some(TimerEvent::Election) => raft.trigger().elect(true).await,
                None => continue,
            };
            // A core that waits for its disk is not asked for the same again before it has come round.
            if result.is_err() || raft.with_raft_state(|_| ()).await.is_err() {
                return;
            }
        }
    }

    /// The leader has sent something. With a heartbeat it says how patient its followers are to be.
    pub(crate) fn record_contact(&self, election_timeout: Option<Duration>) {
        self.0.state.lock().follower.record_contact(Instant::now(), election_timeout);
    }

    /// This member has voted for another.
    pub(crate) fn clear_leader(&self) {
        self.0.state.lock().follower.clear_leader(Instant::now());
    }

    /// Whether this member counts on the present leader, which may be itself, and wants no other.
    pub(crate) fn has_live_leader(&self) -> bool {
        let (state, now) = (self.0.state.lock(), Instant::now());
        match &state.leader {
            Some(leader) => leader.has_quorum_lease(now),
            None => state.follower.has_live_leader(now),
        }
    }

    /// The patience that a heartbeat asks for; `None`: none is to be sent now.
    pub(crate) fn heartbeat_timeout(&self) -> Option<Duration> {
        let state = self.0.state.lock();
        match &state.leader {
            Some(leader) if leader.is_paused(Instant::now()) => None,
            _ => Some(state.election_timeout()),
        }
    }

    /// After so long without an answer a member does not count as reachable, and a leader that no majority answers does not
    /// count as one: by then another may have been elected.
    pub(crate) fn lease(&self) -> Duration {
        let state = self.0.state.lock();
        state.timeouts.with_jitter(state.election_timeout(), 1.0)
    }
}

impl State {
    fn election_timeout(&self) -> Duration {
        self.leader.as_ref().map_or(self.follower.election_timeout(), LeaderTimer::election_timeout)
    }

    fn next_tick(&self) -> Duration {
        if self.leader.is_some() { self.timeouts.heartbeat } else { self.follower.next_tick() }
    }

    fn tick(&mut self, now: Instant, metrics: &RaftMetrics<Types>) -> Option<TimerEvent> {
        if !metrics.state.is_leader() {
            if self.leader.take().is_some() {
                self.follower.clear_leader(now);
            }
            return self.follower.is_expired(now, random_jitter).then_some(TimerEvent::Election);
        }
        let (timeouts, election_timeout) = (self.timeouts, self.follower.election_timeout());
        let leader =
            self.leader.get_or_insert_with(|| LeaderTimer::new(timeouts, now, election_timeout));
        let is_sole_voter = metrics.membership_config.voter_ids().eq([metrics.id]);
        let ack_age = metrics.last_quorum_acked.map(|acked_at| acked_at.elapsed());
        leader.tick(now, if is_sole_voter { Some(Duration::ZERO) } else { ack_age });
        Some(TimerEvent::Heartbeat)
    }
}
