//! Why this manager cannot serve, in words: what keeps it out of the group, or else which managers do not answer and what the
//! user can do about it. Requests that find no leader are refused with it, and `info` shows it.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::Node;
use swarm_raft_store::{Replica, quorum};
use tokio::sync::watch;

/// How the last call to each peer ended, by node id. Clones share it.
#[derive(Clone, Default)]
pub struct PeerFailures(Arc<Mutex<BTreeMap<String, PeerFailure>>>);

/// A peer that did not answer.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PeerFailure {
    addr: String,
    reason: String,
}

impl PeerFailures {
    /// A call to the peer at `addr` begins.
    pub fn start_call(&self, node_id: &str, addr: String) -> PendingCall {
        PendingCall { failures: self.clone(), node_id: node_id.to_owned(), addr, completed: false }
    }

    fn record_success(&self, node_id: &str) {
        self.0.lock().remove(node_id);
    }

    fn record_failure(&self, node_id: &str, addr: &str, reason: &str) {
        let failure = PeerFailure { addr: addr.to_owned(), reason: reason.to_owned() };
        let mut failures = self.0.lock();
        failures.insert(node_id.to_owned(), failure);
    }

    /// The peer did not answer in time. A reason that an earlier call gave for the same address says more, and stays.
    fn record_timeout(&self, node_id: &str, addr: &str) {
        if self.get(node_id).is_none_or(|failure| failure.addr != addr) {
            self.record_failure(node_id, addr, "no answer in time");
        }
    }

    fn get(&self, node_id: &str) -> Option<PeerFailure> {
        self.0.lock().get(node_id).cloned()
    }
}

/// A call to a peer under way. Dropped before its end, the peer was too slow.
pub struct PendingCall {
    failures: PeerFailures,
    node_id: String,
    addr: String,
    completed: bool,
}

impl PendingCall {
    /// The peer answered.
    pub fn succeeded(mut self) {
        self.completed = true;
        self.failures.record_success(&self.node_id);
    }

    /// It did not, for this reason. Returns the address it was called at.
    pub fn failed(mut self, reason: &str) -> String {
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

/// Finds out why this manager has no leader.
#[derive(Clone)]
pub struct NotReadyReason {
    pub replica: Replica,
    pub failures: PeerFailures,
    /// What keeps it out of the group; `None` once it is in.
    pub join_status: watch::Receiver<Option<String>>,
    pub fatal: watch::Receiver<Option<String>>,
}

impl NotReadyReason {
    /// The reason in one line.
    pub fn message(&self) -> String {
        let fatal = self.fatal.borrow().clone();
        let reason = fatal.or_else(|| self.join_status.borrow().clone());
        reason.unwrap_or_else(|| self.quorum_message())
    }

    fn quorum_message(&self) -> String {
        let group = self.replica.group().borrow().clone();
        let view = self.replica.store().view();
        let unreachable: Vec<String> = group
            .iter()
            .filter_map(|member| {
                let PeerFailure { addr, reason } = self.failures.get(&member.node_id)?;
                let name = view.get::<Node>(&member.node_id).map_or("", Node::hostname);
                let name = if name.is_empty() { &member.node_id } else { name };
                Some(format!("{name} at {addr}: {reason}"))
            })
            .collect();
        describe(group.len(), &unreachable)
    }
}

fn describe(managers: usize, unreachable: &[String]) -> String {
    if unreachable.is_empty() {
        return "an election is under way".into();
    }
    format!(
        "{} of {managers} managers answer and {} are needed; no answer from {}; if one has another \
         address now, name it with 'swarmctl cluster set-managers ADDRESS'",
        managers.saturating_sub(unreachable.len()),
        quorum(managers),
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
        let message = describe(3, &unreachable);
        assert_eq!(
            message,
            "1 of 3 managers answer and 2 are needed; no answer from m2 at a:1: connection \
             refused, m3 at b:1: timed out; if one has another address now, name it with 'swarmctl \
             cluster set-managers ADDRESS'"
        );
        assert_eq!(describe(1, &[]), "an election is under way");
    }

    #[test]
    fn response_clears_peer_failure() {
        let failures = PeerFailures::default();
        let call = || failures.start_call("m2", "a:1".into());
        let reason = || failures.get("m2").map(|failure| failure.reason);
        drop(call());
        assert_eq!(reason().as_deref(), Some("no answer in time"));
        assert_eq!(call().failed("refused"), "a:1");
        drop(call());
        assert_eq!(reason().as_deref(), Some("refused"));
        call().succeeded();
        assert_eq!(reason(), None);
    }
}
