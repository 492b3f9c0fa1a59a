//! The peer list sent to nodes. It is identical for all nodes and encoded once, because per-node encoding is quadratic
//! and would dominate the leader's load in large clusters.

use std::collections::{BTreeMap, HashMap};

use prost::Message;
use prost::bytes::Bytes;
use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::{Assignment, AssignmentChange, Node, PeerAssignment};
use swarm_raft_store::View;
use swarm_rpc::{AssignmentsMessage, ManagerPeer};

/// Peers in one view, ordered by their last change. Removed nodes remain as tombstones; there are few per term.
#[derive(Debug, Default)]
pub(crate) struct PeerList {
    view: View,
    /// Encoded [`AssignmentsMessage`]s keyed by change number.
    changes: BTreeMap<u64, Bytes>,
    /// Latest change number of each node.
    last_change_by_node: HashMap<String, u64>,
    last_change: u64,
    /// Manager addresses keyed by node ID.
    managers: BTreeMap<String, ManagerPeer>,
    /// Cached result of the last [`Self::changes_since`] call and its change range. Most nodes request the same range.
    cached: (u64, u64, Bytes),
}

impl PeerList {
    /// Advances to `view`. The cost is proportional to the number of changes.
    pub(crate) fn advance(&mut self, view: &View) {
        let before = std::mem::replace(&mut self.view, view.clone());
        for (old, new) in view.changes_since::<Node>(&before) {
            old.iter().for_each(|node| drop(self.managers.remove(&node.id)));
            self.managers
                .extend(new.and_then(manager_peer).map(|peer| (peer.node_id.clone(), peer)));
            let (old_peer, new_peer) =
                (old.and_then(peer_assignment), new.and_then(peer_assignment));
            if old_peer == new_peer {
                continue;
            }
            let change = new_peer.map(|peer| (Action::Update, peer)).or_else(|| {
                old_peer.map(|peer| {
                    (Action::Remove, PeerAssignment { id: peer.id, ..Default::default() })
                })
            });
            change.into_iter().for_each(|(action, peer)| self.record_change(action, peer));
        }
    }

    fn record_change(&mut self, action: Action, peer: PeerAssignment) {
        self.last_change += 1;
        if let Some(previous) = self.last_change_by_node.insert(peer.id.clone(), self.last_change) {
            self.changes.remove(&previous);
        }
        let changes = vec![change(action, peer)];
        let message = AssignmentsMessage { changes, ..AssignmentsMessage::default() };
        self.changes.insert(self.last_change, message.encode_to_vec().into());
    }

    /// Returns the managers that nodes can connect to.
    pub(crate) fn managers(&self) -> Vec<ManagerPeer> {
        self.managers.values().cloned().collect()
    }

    /// Returns the latest change number.
    pub(crate) fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Returns whether [`Self::changes_since`] includes this node.
    pub(crate) fn changed_since(&self, node_id: &str, after: u64) -> bool {
        self.last_change_by_node.get(node_id).is_some_and(|last| *last > after)
    }

    /// Returns the encoded changes after number `after`, for [`AssignmentsMessage::shared_changes`]. Pass 0 for the full list.
    pub(crate) fn changes_since(&mut self, after: u64) -> Bytes {
        if (self.cached.0, self.cached.1) != (after, self.last_change) {
            // Concatenated protobuf messages decode as one message containing all changes.
            let changes: Vec<&[u8]> =
                self.changes.range(after + 1..).map(|(_, change)| &change[..]).collect();
            self.cached = (after, self.last_change, changes.concat().into());
        }
        self.cached.2.clone()
    }
}

/// Returns a change that removes the receiving node from its own peer list.
pub(crate) fn remove_self_change(node_id: &str) -> AssignmentChange {
    change(Action::Remove, PeerAssignment { id: node_id.to_owned(), ..Default::default() })
}

fn change(action: Action, peer: PeerAssignment) -> AssignmentChange {
    let assignment = Some(Assignment { item: Some(Item::Peer(peer)) });
    AssignmentChange { action: action.into(), assignment }
}

fn manager_peer(node: &Node) -> Option<ManagerPeer> {
    let addr = node.manager_status.as_ref().map(|m| m.addr.clone()).filter(|a| !a.is_empty())?;
    Some(ManagerPeer { node_id: node.id.clone(), addr })
}

/// Returns the node's peer entry, or `None` if it has not reported a description and so has no address.
fn peer_assignment(node: &Node) -> Option<PeerAssignment> {
    let description = node.description.as_ref()?;
    Some(PeerAssignment {
        id: node.id.clone(),
        hostname: description.hostname.clone(),
        data_path_addr: description.data_path_addr.clone(),
        listen_addr: description.listen_addr.clone(),
        data_path_mtu: description.data_path_mtu,
        tunnel_keys: description.tunnel_keys.clone(),
        attachments: node.attachments.clone(),
        // Containers keep running while the daemon restarts or the leader changes.
        ready: !node.is_down(),
    })
}

/// Returns whether the node's peer entry has changed.
pub(crate) fn differs(old: Option<&Node>, new: Option<&Node>) -> bool {
    old.and_then(peer_assignment) != new.and_then(peer_assignment)
}
