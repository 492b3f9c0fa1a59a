//! The agents' sessions: who is registered, until when it counts as alive, and what it has yet to be told.
//! State of the present leader only; a new leader starts with none and waits for the agents to come.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::assignments::Scope;
use super::progress::Progress;

/// One registration of one node.
pub(super) struct Session {
    pub(super) id: String,
    pub(super) node_id: String,
    /// The address that the node calls from, if it is known.
    pub(super) remote: Option<IpAddr>,
    /// Ends with the session: replaced, missed too many heartbeats, or the leader's term is over.
    pub(super) closed: CancellationToken,
    /// The session message may have changed.
    pub(super) renew: Notify,
    /// Assignments may have changed.
    pub(super) changed: Notify,
    /// Short sections, nothing is awaited in them.
    pending: Mutex<Pending>,
    /// Changes, of those that concern the node, that it has applied.
    settled: watch::Sender<u64>,
    deadline: Mutex<Instant>,
    /// Whether the node has singletons, and after how many changes of these that was found out.
    leased: Mutex<Option<(u64, bool)>>,
    /// When what its heartbeats say was written down last.
    last_write: Mutex<Option<Instant>>,
    /// The node has closed its side: another one may have taken its host over.
    disconnected: AtomicBool,
    /// Ends the stream of assignments that the node asked for last.
    assignments_stream: Mutex<CancellationToken>,
}

/// Changes that a node has yet to be told of, or to apply.
#[derive(Default)]
struct Pending {
    scope: Scope,
    progress: Progress,
    /// Changes of its singletons.
    singletons: u64,
}

/// What heartbeats say is written down no more often than this.
const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(1);

impl Session {
    /// The node has closed its side, and counts as alive for at least this long.
    pub(super) fn disconnect(&self, grace: Duration) {
        self.disconnected.store(true, Ordering::Relaxed);
        let mut deadline = self.deadline.lock();
        *deadline = (*deadline).max(Instant::now() + grace);
    }

    /// The address that the node calls from, until it has closed its side.
    pub(super) fn active_remote(&self) -> Option<IpAddr> {
        self.remote.filter(|_| !self.disconnected.load(Ordering::Relaxed))
    }

    /// For a new stream of assignments: it ends when the node asks for another one. Each holds all that the
    /// node is told, and what changes is told once.
    pub(super) fn replace_stream(&self) -> CancellationToken {
        let next = CancellationToken::new();
        std::mem::replace(&mut *self.assignments_stream.lock(), next.clone()).cancel();
        next
    }

    /// Adds to what has to be looked at for the node. Returns the number of this change, for [`Self::settled`].
    pub(super) fn touch(&self, scope: Scope) -> u64 {
        let mut pending = self.pending.lock();
        if !scope.is_empty() {
            pending.singletons += u64::from(scope.leased);
            pending.scope.merge(scope);
            pending.progress.touch();
            self.changed.notify_one();
        }
        pending.progress.touched()
    }

    /// Takes what has to be looked at, with the number of the last change in it.
    pub(super) fn take_pending(&self) -> (Scope, u64) {
        let mut pending = self.pending.lock();
        (std::mem::take(&mut pending.scope), pending.progress.touched())
    }

    /// Whether the node needs a lease, found out again by `look` only when its singletons have changed: it is asked for with
    /// every heartbeat, and a node may have hundreds of tasks. What was told by [`Self::touch`] is in every view that `look`
    /// then sees.
    pub(super) fn needs_lease(&self, compute: impl FnOnce() -> bool) -> bool {
        let changes = self.pending.lock().singletons;
        if let Some((_, cached)) =
            self.leased.lock().filter(|(computed_at, _)| *computed_at == changes)
        {
            return cached;
        }
        let needed = compute();
        *self.leased.lock() = Some((changes, needed));
        needed
    }

    /// Version of the last message to the node.
    pub(super) fn version(&self) -> u64 {
        self.pending.lock().progress.version()
    }

    /// Messages up to this version tell the node of all changes up to this one.
    pub(super) fn record_sent(&self, version: u64, change: u64) {
        let mut pending = self.pending.lock();
        pending.progress.record_sent(version, change);
        if let Some(settled) = pending.progress.settle() {
            self.settled.send_replace(settled);
        }
    }

    /// The node's networks are as this version says.
    pub(super) fn record_applied(&self, version: u64) {
        if let Some(settled) = self.pending.lock().progress.record_applied(version) {
            self.settled.send_replace(settled);
        }
    }

    /// Waits until the node has applied this change; false if its session ends before.
    pub(super) async fn wait_settled(&self, change: u64) -> bool {
        let mut settled = self.settled.subscribe();
        tokio::select! {
            _ = settled.wait_for(|count| *count >= change) => true,
            () = self.closed.cancelled() => false,
        }
    }

    /// The node was heard of: it counts as alive for this long.
    pub(super) fn extend(&self, grace: Duration) {
        *self.deadline.lock() = Instant::now() + grace;
    }

    /// Whether what a heartbeat says may be written down now; from then on it was.
    pub(super) fn try_reserve_write(&self) -> bool {
        let (mut last_write, now) = (self.last_write.lock(), Instant::now());
        let is_allowed =
            last_write.is_none_or(|last| now.duration_since(last) >= MIN_WRITE_INTERVAL);
        if is_allowed {
            *last_write = Some(now);
        }
        is_allowed
    }

    /// Gives back the time in which it could not be heard. Who was heard since has all of its grace already, and no more.
    fn extend_for_stall(&self, late: Duration, grace: Duration) {
        let mut deadline = self.deadline.lock();
        *deadline = (*deadline + late).min(Instant::now() + grace).max(*deadline);
    }

    fn is_overdue(&self, now: Instant) -> bool {
        *self.deadline.lock() <= now
    }
}

/// All sessions by node.
#[derive(Default)]
pub(super) struct Sessions {
    by_node: Mutex<HashMap<String, Arc<Session>>>,
}

impl Sessions {
    /// A new session of a node, which ends its old one.
    pub(super) fn open(
        &self,
        node_id: &str,
        remote: Option<IpAddr>,
        term: &CancellationToken,
        grace: Duration,
    ) -> Arc<Session> {
        let session = Arc::new(Session {
            id: swarm_api::id::random_id(),
            node_id: node_id.to_owned(),
            remote,
            closed: term.child_token(),
            renew: Notify::new(),
            changed: Notify::new(),
            pending: Mutex::default(),
            settled: watch::Sender::new(0),
            deadline: Mutex::new(Instant::now() + grace),
            leased: Mutex::default(),
            last_write: Mutex::default(),
            disconnected: AtomicBool::new(false),
            assignments_stream: Mutex::default(),
        });
        let old = self.by_node.lock().insert(node_id.to_owned(), Arc::clone(&session));
        if let Some(old) = old {
            old.closed.cancel();
        }
        session
    }

    /// The node's session, if it has the id.
    pub(super) fn find(&self, node_id: &str, session_id: &str) -> Option<Arc<Session>> {
        self.by_node.lock().get(node_id).filter(|s| s.id == session_id).cloned()
    }

    /// The node's session, if it has any.
    pub(super) fn get(&self, node_id: &str) -> Option<Arc<Session>> {
        self.by_node.lock().get(node_id).cloned()
    }

    /// Whether the node has a session now.
    pub(super) fn contains(&self, node_id: &str) -> bool {
        self.by_node.lock().contains_key(node_id)
    }

    /// Ends a session, unless the node has a newer one. Returns whether it was the present one.
    pub(super) fn close(&self, session: &Session) -> bool {
        session.closed.cancel();
        let mut by_node = self.by_node.lock();
        let is_current = by_node.get(&session.node_id).is_some_and(|s| s.id == session.id);
        if is_current {
            by_node.remove(&session.node_id);
        }
        is_current
    }

    /// All sessions.
    pub(super) fn all(&self) -> Vec<Arc<Session>> {
        self.by_node.lock().values().cloned().collect()
    }

    /// This manager could not take heartbeats for this long: the nodes get the time back.
    pub(super) fn extend_for_stall(&self, late: Duration, grace: Duration) {
        self.all().iter().for_each(|session| session.extend_for_stall(late, grace));
    }

    /// Sessions whose nodes have missed their deadline.
    pub(super) fn overdue(&self) -> Vec<Arc<Session>> {
        let now = Instant::now();
        self.all().into_iter().filter(|s| s.is_overdue(now)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(4);

    #[tokio::test(start_paused = true)]
    async fn stall_extends_deadlines_up_to_grace() {
        let sessions = Sessions::default();
        let term = CancellationToken::new();
        let silent = sessions.open("silent", None, &term, GRACE);
        let active = sessions.open("heard", None, &term, GRACE);
        let late = Duration::from_secs(600);
        tokio::time::advance(late).await;
        active.extend(GRACE);
        sessions.extend_for_stall(late, GRACE);
        assert!(sessions.overdue().is_empty());
        tokio::time::advance(GRACE).await;
        assert_eq!(sessions.overdue().len(), 2, "{} {}", silent.node_id, active.node_id);
    }
}
