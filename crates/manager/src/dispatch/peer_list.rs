//! What nodes are told of each other. It is the same for every node, and encoded once for all of them: with thousands of nodes,
//! each of which is told of every other, it would otherwise cost more than all else that a leader does.

use std::collections::{BTreeMap, HashMap};

use prost::Message;
use prost::bytes::Bytes;
use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::{
    Assignment, AssignmentChange, AssignmentsMessage, ManagerPeer, Node, PeerAssignment,
};
use swarm_raft_store::View;

/// Nodes as peers, as of one view, in the order in which they last changed. Those that are gone stay as removals: there are
/// few in one term.
#[derive(Debug, Default)]
pub(crate) struct PeerList {
    view: View,
    /// By the number of the change; each is an encoded [`AssignmentsMessage`].
    changes: BTreeMap<u64, Bytes>,
    /// The last change of each node.
    last_of: HashMap<String, u64>,
    last: u64,
    /// The managers and where they are, by node.
    managers: BTreeMap<String, ManagerPeer>,
    /// What was told last, and after which change: most nodes have been told as much as others.
    cached: (u64, u64, Bytes),
}

impl PeerList {
    /// Goes on to another view. Costs as much as has changed.
    pub(crate) fn advance(&mut self, view: &View) {
        let before = std::mem::replace(&mut self.view, view.clone());
        for (old, new) in view.changes_since::<Node>(&before) {
            old.iter().for_each(|node| drop(self.managers.remove(&node.id)));
            self.managers.extend(new.and_then(manager).map(|peer| (peer.node_id.clone(), peer)));
            let (old_peer, new_peer) = (old.and_then(peer), new.and_then(peer));
            if old_peer == new_peer {
                continue;
            }
            let change = new_peer.map(|peer| (Action::Update, peer)).or_else(|| {
                old_peer.map(|peer| {
                    (Action::Remove, PeerAssignment { id: peer.id, ..Default::default() })
                })
            });
            change.into_iter().for_each(|(action, peer)| self.put(action, peer));
        }
    }

    fn put(&mut self, action: Action, peer: PeerAssignment) {
        self.last += 1;
        if let Some(former) = self.last_of.insert(peer.id.clone(), self.last) {
            self.changes.remove(&former);
        }
        let changes = vec![change(action, peer)];
        let message = AssignmentsMessage { changes, ..AssignmentsMessage::default() };
        self.changes.insert(self.last, message.encode_to_vec().into());
    }

    /// The managers that nodes may turn to.
    pub(crate) fn managers(&self) -> Vec<ManagerPeer> {
        self.managers.values().cloned().collect()
    }

    /// Number of the last change.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Whether [`Self::since`] tells of this node.
    pub(crate) fn changed_since(&self, node_id: &str, after: u64) -> bool {
        self.last_of.get(node_id).is_some_and(|last| *last > after)
    }

    /// All that has changed after the change of this number, for [`AssignmentsMessage::alike`]; everything after 0.
    pub(crate) fn since(&mut self, after: u64) -> Bytes {
        if (self.cached.0, self.cached.1) != (after, self.last) {
            // Encoded messages in a row are one message with the changes of all.
            let changes: Vec<&[u8]> =
                self.changes.range(after + 1..).map(|(_, change)| &change[..]).collect();
            self.cached = (after, self.last, changes.concat().into());
        }
        self.cached.2.clone()
    }
}

/// The node itself is among those that it is told of, and no peer of its own.
pub(crate) fn exclude(node_id: &str) -> AssignmentChange {
    change(Action::Remove, PeerAssignment { id: node_id.to_owned(), ..Default::default() })
}

fn change(action: Action, peer: PeerAssignment) -> AssignmentChange {
    let assignment = Some(Assignment { item: Some(Item::Peer(peer)) });
    AssignmentChange { action: action.into(), assignment }
}

fn manager(node: &Node) -> Option<ManagerPeer> {
    let addr = node.manager_status.as_ref().map(|m| m.addr.clone()).filter(|a| !a.is_empty())?;
    Some(ManagerPeer { node_id: node.id.clone(), addr })
}

/// A node that never described itself has nothing to be reached at.
fn peer(node: &Node) -> Option<PeerAssignment> {
    let description = node.description.as_ref()?;
    Some(PeerAssignment {
        id: node.id.clone(),
        hostname: description.hostname.clone(),
        data_path_addr: description.data_path_addr.clone(),
        listen_addr: description.listen_addr.clone(),
        data_path_mtu: description.data_path_mtu,
        tunnel_keys: description.tunnel_keys.clone(),
        attachments: node.attachments.clone(),
        // Its daemon may be restarting, or another manager have begun to lead: its containers go on.
        ready: !node.is_down(),
    })
}

/// Whether others are told differently of the node than before.
pub(crate) fn differs(old: Option<&Node>, new: Option<&Node>) -> bool {
    old.and_then(peer) != new.and_then(peer)
}
