//! Agent sessions: registrations, liveness deadlines and pending changes. This state exists only on
//! the current leader; a new leader starts empty and waits for agents to reconnect.
//!
//! Each change to a node's assignments gets a number. It is *pending* until the assignments stream
//! has sent it in a message with a *version*, and *settled* once the node reports that it has
//! applied that version.

pub(crate) mod cluster_revert;
pub(crate) mod eviction;
pub(crate) mod lease;
pub(crate) mod liveness;
pub(crate) mod machine;
pub(crate) mod progress;
pub(crate) mod register;
pub(crate) mod validate_node;
pub(crate) mod wrong_clocks;

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{Node, Task};
use swarm_throttle::{Rate, RateLimiter};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::assignments::Scope;
use crate::session::progress::Progress;

/// A node's registration with the dispatcher.
pub(super) struct Session {
    pub(super) id: String,
    pub(super) node_id: IdBuf<Node>,
    /// Source address of the node's connection, if available.
    pub(super) remote_addr: Option<IpAddr>,
    /// Canceled when the session is replaced, times out, or the leadership term expires.
    pub(super) closed: CancellationToken,
    /// Notified when the session message may have changed.
    pub(super) message_changed: Notify,
    /// Notified when assignments may have changed.
    pub(super) assignments_changed: Notify,
    /// Held only briefly and never across an await.
    pending: Mutex<Pending>,
    /// Number of changes that the node has applied.
    settled: watch::Sender<u64>,
    /// IDs of the former backends to which the node has HTTP requests.
    draining_tasks: watch::Sender<BTreeSet<IdBuf<Task>>>,
    deadline: Mutex<Instant>,
    /// The deadline before a disconnection extended it, if a heartbeat was already late by then.
    /// Such a node is silent rather than restarting: the server may have closed the connection.
    silent_deadline: Mutex<Option<Instant>>,
    /// Time at which the node last proved to be alive after a delay, by registering or with a late
    /// heartbeat.
    recovered_at: Mutex<Instant>,
    /// The latest problems of the node, with the time of their receipt.
    pub(crate) problems: Mutex<Option<(Instant, Vec<swarm_api::Problem>)>>,
    /// The lead of the node's clock at its last heartbeat, in milliseconds. Unlike the stored
    /// value, it never refers to the clock of a previous leader.
    pub(crate) skew_ms: Mutex<Option<i64>>,
    /// The value of `Pending::singleton_changes` when the lease requirement was last computed, and
    /// whether a lease was needed.
    lease_cache: Mutex<Option<(u64, bool)>>,
    /// Time of the last write caused by a heartbeat.
    last_write: Mutex<Option<Instant>>,
    /// Limits the writes that wake services.
    wake_limiter: Mutex<RateLimiter<SystemTime>>,
    /// Whether the node has closed its stream, in which case its host may have rejoined as another
    /// node.
    disconnected: AtomicBool,
    /// Number of heartbeats received.
    heartbeats: AtomicU64,
    /// ID of the last contender that asked to replace this session, and the value of
    /// `heartbeats` at its first request.
    contender: Mutex<Option<(String, u64)>>,
    /// Time at which the node's disk stamp was last stored.
    pub(crate) checkpoint_at: Mutex<Option<Instant>>,
    /// Held while a status report of the node is queued. Shared with the node's earlier sessions,
    /// so that registering again does not give it another place in the queue.
    pub(super) report_turn: Arc<tokio::sync::Mutex<()>>,
    /// Cancels the node's current assignments stream.
    assignments_stream: Mutex<CancellationToken>,
}

/// Changes not yet sent to or applied by a node.
#[derive(Default)]
struct Pending {
    scope: Scope,
    progress: Progress,
    /// Number of changes to the node's singletons.
    singleton_changes: u64,
}

/// Minimum interval between writes caused by heartbeats.
const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of draining tasks stored per session.
const MAX_DRAINING_TASKS: usize = 4096;
/// Maximum length of the ID of a draining task, in bytes.
const MAX_TASK_ID_LEN: usize = 64;
/// Rate at which a node may wake services.
const WAKE_RATE: Rate = Rate { burst: 200, interval: Duration::from_millis(20) };

impl Session {
    /// Records that the node closed its stream, and keeps it alive for at least `grace`. `timeout`
    /// is that of its heartbeats.
    pub(super) fn mark_disconnected(&self, grace: Duration, timeout: Duration) {
        self.disconnected.store(true, Ordering::Relaxed);

        let current = *self.deadline.lock();
        *self.silent_deadline.lock() = self.is_late(timeout).then_some(current);

        let mut deadline = self.deadline.lock();
        *deadline = (*deadline).max(Instant::now() + grace);
    }

    /// Returns whether the node has not closed its stream.
    pub(super) fn is_connected(&self) -> bool {
        !self.disconnected.load(Ordering::Relaxed)
    }

    /// Returns whether the session's agent has been running since `contender_id` was first
    /// passed to this method. An agent that reconnects can have one heartbeat still in transit, so
    /// the proof takes two.
    pub(super) fn runs_concurrently_with(&self, contender_id: &str) -> bool {
        let heartbeats = self.heartbeats.load(Ordering::Relaxed);
        let mut contender = self.contender.lock();
        if let Some((id, initial)) = &*contender
            && id == contender_id
        {
            return heartbeats >= initial + 2;
        }

        *contender = Some((contender_id.to_owned(), heartbeats));
        false
    }

    /// Returns the node's source address, or `None` if it has disconnected.
    pub(super) fn active_remote_addr(&self) -> Option<IpAddr> {
        if self.disconnected.load(Ordering::Relaxed) { None } else { self.remote_addr }
    }

    /// Cancels the previous assignments stream and returns the token for a new one. Only one stream
    /// may exist, because each tracks the full assignment set and each change is delivered once.
    pub(super) fn replace_stream(&self) -> CancellationToken {
        let next = CancellationToken::new();
        let previous = std::mem::replace(&mut *self.assignments_stream.lock(), next.clone());
        previous.cancel();
        next
    }

    /// Queues `scope` for recomputation. Returns the change number to pass to
    /// [`Self::wait_settled`].
    pub(super) fn queue_changes(&self, scope: Scope) -> u64 {
        let mut pending = self.pending.lock();
        if !scope.is_empty() {
            if scope.lease_changed || scope.all {
                pending.singleton_changes += 1;
            }
            pending.scope.merge(scope);
            pending.progress.count_change();
            self.assignments_changed.notify_one();
        }
        pending.progress.change_count()
    }

    /// Takes the pending scope and the number of its last change.
    pub(super) fn take_pending(&self) -> (Scope, u64) {
        let mut pending = self.pending.lock();
        (std::mem::take(&mut pending.scope), pending.progress.change_count())
    }

    /// Returns whether the node needs a lease. This runs on every heartbeat and a node may have
    /// hundreds of tasks, so `compute` is called only after its singletons change.
    ///
    /// `compute` must read the store's view itself. A view that was read earlier could lack a
    /// change that has already been counted, and the outdated result would be cached.
    pub(super) fn needs_lease(&self, compute: impl FnOnce() -> bool) -> bool {
        let changes = self.pending.lock().singleton_changes;
        let cached = *self.lease_cache.lock();
        if let Some((computed_at, needed)) = cached
            && computed_at == changes
        {
            return needed;
        }

        let needed = compute();
        *self.lease_cache.lock() = Some((changes, needed));
        needed
    }

    /// Returns the version of the last message sent to the node.
    pub(super) fn version(&self) -> u64 {
        self.pending.lock().progress.version()
    }

    /// Records that messages up to `version` cover all changes up to `change`.
    pub(super) fn record_sent(&self, version: u64, change: u64) {
        let mut pending = self.pending.lock();
        pending.progress.record_sent(version, change);
        if let Some(settled) = pending.progress.settle() {
            self.settled.send_replace(settled);
        }
    }

    /// Records that the node's networks match `version`.
    pub(super) fn record_applied(&self, version: u64) {
        if let Some(settled) = self.pending.lock().progress.record_applied(version) {
            self.settled.send_replace(settled);
        }
    }

    /// Waits until the node has applied `change`. Returns false if the session closes first.
    pub(super) async fn wait_settled(&self, change: u64) -> bool {
        let mut settled = self.settled.subscribe();
        tokio::select! {
            _ = settled.wait_for(|count| *count >= change) => true,
            () = self.closed.cancelled() => false,
        }
    }

    /// Records the former backends to which the node has HTTP requests.
    pub(super) fn record_draining(&self, task_ids: Vec<String>) {
        let valid = task_ids.into_iter().filter(|id| id.len() <= MAX_TASK_ID_LEN);
        self.draining_tasks.send_replace(valid.take(MAX_DRAINING_TASKS).map(IdBuf::new).collect());
    }

    /// Waits until the node has no requests to the task. Returns false if the session closes first.
    pub(super) async fn wait_task_idle(&self, task_id: &Id<Task>) -> bool {
        let mut draining = self.draining_tasks.subscribe();
        tokio::select! {
            biased;
            _ = draining.wait_for(|ids| !ids.contains(task_id)) => true,
            () = self.closed.cancelled() => false,
        }
    }

    /// Resets the liveness deadline to `timeout` from now.
    pub(super) fn reset_deadline(&self, timeout: Duration) {
        *self.deadline.lock() = Instant::now() + timeout;
    }

    /// Resets the deadline for a heartbeat.
    pub(super) fn record_heartbeat(&self, timeout: Duration) {
        if self.is_late(timeout) {
            *self.recovered_at.lock() = Instant::now();
        }

        *self.silent_deadline.lock() = None;
        self.reset_deadline(timeout);
        self.heartbeats.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns whether a heartbeat may cause a write now, and if so restarts the interval.
    pub(super) fn try_reserve_write(&self) -> bool {
        let mut last_write = self.last_write.lock();
        let now = Instant::now();
        let is_allowed =
            last_write.is_none_or(|last| now.duration_since(last) >= MIN_WRITE_INTERVAL);
        if is_allowed {
            *last_write = Some(now);
        }
        is_allowed
    }

    /// Returns whether the node may wake a service now, and counts the write if so.
    pub(super) fn try_reserve_wake(&self, now: UnixTime) -> bool {
        self.wake_limiter.lock().try_acquire(WAKE_RATE, now.into())
    }

    /// Extends the deadline by `delay`, the time for which the leader was stalled, but not beyond
    /// `grace` from now.
    fn extend_for_stall(&self, delay: Duration, grace: Duration) {
        let mut deadline = self.deadline.lock();
        let extended = (*deadline + delay).min(Instant::now() + grace);
        // A disconnected node may already have a later deadline.
        *deadline = extended.max(*deadline);
    }

    fn is_overdue(&self, now: Instant) -> bool {
        *self.deadline.lock() <= now
    }

    /// Returns whether half of `timeout` has passed without a heartbeat.
    fn is_late(&self, timeout: Duration) -> bool {
        self.is_overdue(Instant::now() + timeout / 2)
    }

    fn is_silent_at(&self, time: Instant) -> bool {
        let silent_deadline = *self.silent_deadline.lock();
        self.is_overdue(time) || silent_deadline.is_some_and(|deadline| deadline <= time)
    }
}

/// Active sessions keyed by node ID.
#[derive(Default)]
pub(super) struct Sessions {
    by_node: Mutex<HashMap<IdBuf<Node>, Arc<Session>>>,
}

impl Sessions {
    /// Opens a session for a node and closes its previous session.
    pub(super) fn open(
        &self,
        node_id: &Id<Node>,
        remote_addr: Option<IpAddr>,
        leadership_lost: &CancellationToken,
        grace: Duration,
    ) -> Arc<Session> {
        let report_turn = self.by_node.lock().get(node_id).map(|old| Arc::clone(&old.report_turn));
        let session = Arc::new(Session {
            id: swarm_api::id::random_id(),
            node_id: node_id.to_owned(),
            remote_addr,
            closed: leadership_lost.child_token(),
            message_changed: Notify::new(),
            assignments_changed: Notify::new(),
            pending: Mutex::default(),
            settled: watch::Sender::new(0),
            draining_tasks: watch::Sender::default(),
            deadline: Mutex::new(Instant::now() + grace),
            silent_deadline: Mutex::default(),
            recovered_at: Mutex::new(Instant::now()),
            problems: Mutex::default(),
            skew_ms: Mutex::default(),
            lease_cache: Mutex::default(),
            last_write: Mutex::default(),
            wake_limiter: Mutex::default(),
            disconnected: AtomicBool::new(false),
            heartbeats: AtomicU64::new(0),
            contender: Mutex::default(),
            checkpoint_at: Mutex::default(),
            report_turn: report_turn.unwrap_or_default(),
            assignments_stream: Mutex::default(),
        });

        let old = self.by_node.lock().insert(node_id.to_owned(), Arc::clone(&session));
        if let Some(old) = old {
            old.closed.cancel();
        }
        session
    }

    /// Returns the node's session if its ID matches.
    pub(super) fn find(&self, node_id: &Id<Node>, session_id: &str) -> Option<Arc<Session>> {
        self.by_node.lock().get(node_id).filter(|s| s.id == session_id).cloned()
    }

    /// Returns the node's session, if any.
    pub(super) fn get(&self, node_id: &Id<Node>) -> Option<Arc<Session>> {
        self.by_node.lock().get(node_id).cloned()
    }

    /// Returns whether the node has a session.
    pub(super) fn contains(&self, node_id: &Id<Node>) -> bool {
        self.by_node.lock().contains_key(node_id)
    }

    /// Closes a session. Returns whether it was the node's current session; a newer session is not
    /// affected.
    pub(super) fn close(&self, session: &Session) -> bool {
        session.closed.cancel();
        let mut by_node = self.by_node.lock();
        let is_current = by_node.get(&session.node_id).is_some_and(|s| s.id == session.id);
        if is_current {
            by_node.remove(&session.node_id);
        }
        is_current
    }

    /// Returns all sessions.
    pub(super) fn all(&self) -> Vec<Arc<Session>> {
        self.by_node.lock().values().cloned().collect()
    }

    /// Extends all deadlines after this manager could not process heartbeats for `delay`.
    pub(super) fn extend_for_stall(&self, delay: Duration, grace: Duration) {
        for session in self.all() {
            session.extend_for_stall(delay, grace);
        }
    }

    /// Returns the earliest deadline of all sessions.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.by_node.lock().values().map(|session| *session.deadline.lock()).min()
    }

    /// Returns the IDs of the nodes that will have missed their heartbeats at `time`.
    pub(super) fn silent_at(&self, time: Instant) -> Vec<IdBuf<Node>> {
        let silent = self.all().into_iter().filter(|session| session.is_silent_at(time));
        silent.map(|session| session.node_id.clone()).collect()
    }

    /// Returns the number of nodes that have registered or sent a late heartbeat within `window`.
    pub(super) fn count_recovered(&self, window: Duration) -> usize {
        let by_node = self.by_node.lock();
        by_node.values().filter(|session| session.recovered_at.lock().elapsed() < window).count()
    }

    /// Returns the sessions that have missed their deadline by at least `tolerance`.
    pub(super) fn overdue(&self, tolerance: Duration) -> Vec<Arc<Session>> {
        let now = Instant::now();
        self.all().into_iter().filter(|s| *s.deadline.lock() + tolerance <= now).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(4);

    #[tokio::test]
    async fn singleton_that_arrives_with_a_new_network_gets_a_lease() {
        let session =
            Sessions::default().open(Id::new("a"), None, &CancellationToken::new(), GRACE);
        assert!(!session.needs_lease(|| false));

        // A new attachment makes the feed recompute everything, without naming what has changed.
        session.queue_changes(Scope::all());
        assert!(session.needs_lease(|| true));
    }

    #[tokio::test(start_paused = true)]
    async fn stall_extends_deadlines_up_to_grace() {
        let sessions = Sessions::default();
        let leadership_lost = CancellationToken::new();
        let silent = sessions.open(Id::new("silent"), None, &leadership_lost, GRACE);
        let active = sessions.open(Id::new("active"), None, &leadership_lost, GRACE);
        let delay = Duration::from_secs(600);
        tokio::time::advance(delay).await;
        active.reset_deadline(GRACE);
        sessions.extend_for_stall(delay, GRACE);
        assert!(sessions.overdue(Duration::ZERO).is_empty());
        tokio::time::advance(GRACE).await;
        assert_eq!(
            sessions.overdue(Duration::ZERO).len(),
            2,
            "{} {}",
            silent.node_id,
            active.node_id
        );
    }
}
