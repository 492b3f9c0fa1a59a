//! Diagnostics for a manager that cannot serve requests: the join failure, or the unreachable
//! managers and a suggested fix. The message is returned for requests that find no leader and is
//! shown by `swarmctl info`.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::Node;
use swarm_api::id::{Id, IdBuf};
use swarm_raft_store::{Replica, quorum};
use tokio::sync::watch;

/// Most recent RPC failure of each peer, by node ID. Clones share the same state.
#[derive(Clone, Default)]
pub struct PeerFailures(Arc<Mutex<BTreeMap<IdBuf<Node>, PeerFailure>>>);

/// A failed RPC to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PeerFailure {
    addr: String,
    reason: String,
}

impl PeerFailures {
    /// Starts tracking an RPC to the peer at `addr`.
    pub fn start_call(&self, node_id: &Id<Node>, addr: String) -> PendingCall {
        PendingCall { failures: self.clone(), node_id: node_id.to_owned(), addr, completed: false }
    }

    fn record_success(&self, node_id: &Id<Node>) {
        self.0.lock().remove(node_id);
    }

    fn record_failure(&self, node_id: &Id<Node>, addr: &str, reason: &str) {
        let failure = PeerFailure { addr: addr.to_owned(), reason: reason.to_owned() };
        let mut failures = self.0.lock();
        failures.insert(node_id.to_owned(), failure);
    }

    /// Records a timeout, unless an earlier and more specific error exists for the same address.
    fn record_timeout(&self, node_id: &Id<Node>, addr: &str) {
        if self.get(node_id).is_none_or(|failure| failure.addr != addr) {
            self.record_failure(node_id, addr, "request timed out");
        }
    }

    fn get(&self, node_id: &Id<Node>) -> Option<PeerFailure> {
        self.0.lock().get(node_id).cloned()
    }
}

/// An in-flight RPC to a peer. Dropping it before completion records a timeout.
pub struct PendingCall {
    failures: PeerFailures,
    node_id: IdBuf<Node>,
    addr: String,
    completed: bool,
}

impl PendingCall {
    /// Records a response from the peer.
    pub fn record_success(mut self) {
        self.completed = true;
        self.failures.record_success(&self.node_id);
    }

    /// Records a failure. Returns the peer's address.
    pub fn record_failure(mut self, reason: &str) -> String {
        self.completed = true;
        self.failures.record_failure(&self.node_id, &self.addr, reason);
        std::mem::take(&mut self.addr)
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        if !self.completed {
            self.failures.record_timeout(&self.node_id, &self.addr);
        }
    }
}

/// Determines why this manager has no leader.
#[derive(Clone)]
pub struct NotReadyReason {
    pub replica: Replica,
    pub peer_failures: PeerFailures,
    /// Reason this manager has not joined the Raft group yet; `None` once it has.
    pub join_status: watch::Receiver<Option<String>>,
    pub fatal_error: watch::Receiver<Option<String>>,
}

impl NotReadyReason {
    /// Returns the reason as a single line.
    pub fn message(&self) -> String {
        if let Some(reason) = self.fatal_error.borrow().clone() {
            return reason;
        }
        if let Some(original_addr) = self.replica.known_original() {
            return format!(
                "this host is a copy of the manager that runs at {original_addr}: to make it a \
                 new node, run 'swarmctl cluster leave' and 'swarmctl join'"
            );
        }
        if let Some(reason) = self.join_status.borrow().clone() {
            return reason;
        }
        self.quorum_message()
    }

    fn quorum_message(&self) -> String {
        let group = self.replica.watch_members().borrow().clone();
        let view = self.replica.store().view();

        let mut unreachable = Vec::new();
        // A manager that has moved calls its own former address, which is expected to fail.
        for member in group.iter().filter(|member| Some(member.raft_id) != self.replica.raft_id()) {
            let Some(PeerFailure { addr, reason }) = self.peer_failures.get(&member.node_id) else {
                continue;
            };
            let hostname = view.get::<Node>(&member.node_id).map_or("", Node::hostname);
            let name = if hostname.is_empty() { &member.node_id } else { hostname };
            unreachable.push(format!("{name} at {addr}: {reason}"));
        }

        let spec = view.cluster().and_then(|cluster| cluster.spec.as_ref());
        let autolock = spec.is_some_and(|spec| spec.autolock);
        format_quorum_message(group.len(), &unreachable, autolock)
    }
}

fn format_quorum_message(manager_count: usize, unreachable: &[String], autolock: bool) -> String {
    if unreachable.is_empty() {
        return "an election is in progress".into();
    }

    // A locked manager cannot use its TLS key, so it looks the same as one that is down.
    let unlock_hint = if autolock {
        "if a manager has restarted, run 'swarmctl cluster unlock' on it; "
    } else {
        ""
    };
    format!(
        "{} of {manager_count} managers are reachable and {} are required; no response from {}; \
         {unlock_hint}if a manager's address has changed, specify it with 'swarmctl cluster \
         set-managers ADDRESS'",
        manager_count.saturating_sub(unreachable.len()),
        quorum(manager_count),
        unreachable.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_lists_unreachable_managers_and_hint() {
        let unreachable =
            ["m2 at a:1: connection refused".to_owned(), "m3 at b:1: timed out".into()];
        let message = format_quorum_message(3, &unreachable, false);
        assert_eq!(
            message,
            "1 of 3 managers are reachable and 2 are required; no response from m2 at a:1: \
             connection refused, m3 at b:1: timed out; if a manager's address has changed, \
             specify it with 'swarmctl cluster set-managers ADDRESS'"
        );
        assert_eq!(format_quorum_message(1, &[], true), "an election is in progress");

        let message = format_quorum_message(3, &unreachable, true);
        assert!(message.contains("run 'swarmctl cluster unlock' on it"), "{message}");
    }

    #[test]
    fn response_clears_peer_failure() {
        let failures = PeerFailures::default();
        let call = || failures.start_call(Id::new("m2"), "a:1".into());
        let reason = || failures.get(Id::new("m2")).map(|failure| failure.reason);
        drop(call());
        assert_eq!(reason().as_deref(), Some("request timed out"));
        assert_eq!(call().record_failure("refused"), "a:1");
        drop(call());
        assert_eq!(reason().as_deref(), Some("refused"));
        call().record_success();
        assert_eq!(reason(), None);
    }
}
