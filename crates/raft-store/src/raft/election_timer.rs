//! Heartbeat and election timers.
//!
//! These replace openraft's timers, which mistake an overloaded machine for a failed leader. A
//! follower does not count time during which it was not scheduled ([`follower`]), and a leader that
//! receives slow responses requests a longer election timeout ([`leader`]). openraft still runs the
//! elections themselves.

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
use super::{Raft, Types, WITH_PRE_VOTE};
use crate::disk::platform::Platform;

mod follower;
mod leader;
pub(crate) mod timeouts;

use timeouts::Timeouts;

/// Heartbeat and election timer. Clones share the same state.
#[derive(Clone)]
pub(crate) struct ElectionTimer(Arc<Shared>);

struct Shared {
    platform: Platform,
    state: Mutex<State>,
}

struct State {
    timeouts: Timeouts,
    follower: FollowerTimer,
    /// Only set while this member is the leader.
    leader: Option<LeaderTimer>,
    /// Time at which this member last granted a pre-vote.
    pre_vote_granted_at: Option<Instant>,
    /// Time until which an expired timer starts no election.
    suspended_until: Option<Instant>,
}

/// Action to trigger when a timer expires.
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
        let state = Mutex::new(State {
            timeouts,
            follower,
            leader: None,
            pre_vote_granted_at: None,
            suspended_until: None,
        });
        Self(Arc::new(Shared { platform, state }))
    }

    /// Triggers heartbeats and elections until the core stops.
    pub(crate) async fn run(self, raft: Raft) {
        loop {
            let delay = self.0.state.lock().next_tick_delay();
            self.0.platform.sleep(delay).await;

            let event = self.0.state.lock().tick(Instant::now(), &raft.metrics().borrow_watched());
            let result = match event {
                Some(TimerEvent::Heartbeat) => raft.trigger().heartbeat().await,
                Some(TimerEvent::Election) => raft.trigger().elect(WITH_PRE_VOTE).await,
                None => continue,
            };

            // Wait for the core to process the trigger, so that triggers do not pile up while it is
            // blocked on disk I/O. The empty query is queued behind the trigger. Either call fails
            // only if the core has stopped.
            if result.is_err() || raft.with_raft_state(|_| ()).await.is_err() {
                return;
            }
        }
    }

    /// Records contact from the leader. Heartbeats also carry the requested election timeout.
    pub(crate) fn record_contact(&self, election_timeout: Option<Duration>) {
        let mut state = self.0.state.lock();
        state.follower.record_contact(Instant::now(), election_timeout);
        state.suspended_until = None;
    }

    /// Resets the timer after this member has voted for another candidate, or its leader has
    /// exited.
    pub(crate) fn clear_leader(&self) {
        self.0.state.lock().follower.clear_leader(Instant::now());
    }

    /// Starts no election for `duration`, or until another leader makes contact. This member still
    /// votes for others.
    pub(crate) fn suspend_elections(&self, duration: Duration) {
        self.0.state.lock().suspended_until = Some(Instant::now() + duration);
    }

    /// Records that this member has granted a pre-vote.
    pub(crate) fn record_pre_vote(&self) {
        self.0.state.lock().pre_vote_granted_at = Some(Instant::now());
    }

    /// Returns whether this member has granted a pre-vote within the last `period`.
    pub(crate) fn granted_pre_vote_within(&self, period: Duration) -> bool {
        self.0.state.lock().pre_vote_granted_at.is_some_and(|at| at.elapsed() < period)
    }

    /// Returns whether the current leader, which may be this member, is considered alive. If so,
    /// other candidates are rejected.
    pub(crate) fn has_live_leader(&self) -> bool {
        let state = self.0.state.lock();
        let now = Instant::now();
        match &state.leader {
            Some(leader) => leader.has_quorum_lease(now),
            None => state.follower.has_live_leader(now),
        }
    }

    /// Returns whether the election timeout has passed since the last contact from a leader.
    pub(crate) fn has_expired(&self) -> bool {
        self.0.state.lock().follower.has_expired()
    }

    /// Returns the current election timeout, which grows on a slow network or a busy host.
    pub(crate) fn election_timeout(&self) -> Duration {
        self.0.state.lock().election_timeout()
    }

    /// Returns the election timeout of a group that is neither slow nor busy.
    pub(crate) fn base_election_timeout(&self) -> Duration {
        self.0.state.lock().timeouts.election_range.0
    }

    pub(crate) fn heartbeat_interval(&self) -> Duration {
        self.0.state.lock().timeouts.heartbeat_interval
    }

    /// Sleeps for at least `duration`, and longer on a simulated host that is short of CPU time.
    pub(crate) async fn sleep(&self, duration: Duration) {
        self.0.platform.sleep(duration).await;
    }

    /// Returns the election timeout to request in a heartbeat, or `None` if heartbeats are paused.
    pub(crate) fn timeout_to_request(&self) -> Option<Duration> {
        let state = self.0.state.lock();
        match &state.leader {
            Some(leader) if leader.is_paused(Instant::now()) => None,
            _ => Some(state.election_timeout()),
        }
    }

    /// Returns the time without a response after which a member is considered unreachable. A leader
    /// without a quorum response for this long is no longer reported as the leader, because a new
    /// one may have been elected.
    pub(crate) fn lease_duration(&self) -> Duration {
        let state = self.0.state.lock();
        state.timeouts.with_max_jitter(state.election_timeout())
    }
}

impl State {
    fn election_timeout(&self) -> Duration {
        self.leader.as_ref().map_or(self.follower.election_timeout(), LeaderTimer::election_timeout)
    }

    fn next_tick_delay(&self) -> Duration {
        if self.leader.is_some() {
            self.timeouts.heartbeat_interval
        } else {
            self.follower.next_tick_delay()
        }
    }

    /// Advances the timer of the current role, and returns the action that is due.
    fn tick(&mut self, now: Instant, metrics: &RaftMetrics<Types>) -> Option<TimerEvent> {
        if !metrics.state.is_leader() {
            // If this member has just lost the leadership, its election timeout starts now.
            if self.leader.take().is_some() {
                self.follower.clear_leader(now);
            }
            let is_expired = self.follower.advance(now, random_jitter);
            let is_suspended = self.suspended_until.is_some_and(|end| now < end);
            return (is_expired && !is_suspended).then_some(TimerEvent::Election);
        }

        let leader = self.leader.get_or_insert_with(|| {
            LeaderTimer::new(self.timeouts, now, self.follower.election_timeout())
        });

        // A sole voter is a quorum, and never waits for an acknowledgment.
        let is_sole_voter = metrics.membership_config.voter_ids().eq([metrics.id]);
        let ack_age = if is_sole_voter {
            Some(Duration::ZERO)
        } else {
            metrics.last_quorum_acked.map(|acked_at| acked_at.elapsed())
        };
        leader.tick(now, ack_age);

        let has_followers = metrics.membership_config.nodes().any(|(id, _)| *id != metrics.id);
        if has_followers { Some(TimerEvent::Heartbeat) } else { None }
    }
}
