//! The peer list sent to nodes. It is identical for all nodes and encoded once, because per-node
//! encoding is quadratic and would dominate the leader's load in large clusters.

use std::collections::{BTreeMap, HashMap};

use prost::bytes::Bytes;
use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{Assignment, AssignmentChange, Node, PeerAssignment};
use swarm_raft_store::View;
use swarm_rpc::ManagerPeer;

use crate::assignments::shared_item::{self, KnownDigests};

/// Peers in one view, ordered by their last change. The removal of a node stays in the list as a
/// change until the end of the term. Few nodes are removed per term, so the list stays small.
#[derive(Debug, Default)]
pub(crate) struct PeerList {
    view: View,
    /// Keyed by change number.
    changes: BTreeMap<u64, PeerChange>,
    /// Latest change number of each node.
    last_change_by_node: HashMap<IdBuf<Node>, u64>,
    last_change: u64,
    /// Manager addresses keyed by node ID.
    managers: BTreeMap<IdBuf<Node>, ManagerPeer>,
    /// Result of the last [`Self::changes_since`] call. Most nodes request the same range.
    cached: EncodedChanges,
}

#[derive(Debug)]
struct PeerChange {
    /// Digest of the peer, or `None` if it was removed.
    digest: Option<u64>,
    encoded: Bytes,
}

/// The encoded changes with numbers above `after`, up to and including `until`.
#[derive(Debug, Default)]
struct EncodedChanges {
    after: u64,
    until: u64,
    bytes: Bytes,
}

impl PeerList {
    /// Advances to `view`. The cost is proportional to the number of changes.
    pub(crate) fn advance(&mut self, view: &View) {
        let before = std::mem::replace(&mut self.view, view.clone());
        for (old, new) in view.changes_since::<Node>(&before) {
            if let Some(node) = old {
                self.managers.remove(node.id());
            }
            if let Some(node) = new
                && let Some(peer) = manager_peer(node)
            {
                self.managers.insert(node.id().to_owned(), peer);
            }

            match (old.and_then(peer_assignment), new.and_then(peer_assignment)) {
                (before, Some(peer)) if before.as_ref() != Some(&peer) => {
                    self.record_change(Action::Update, peer)
                }
                (Some(PeerAssignment { id, .. }), None) => {
                    self.record_change(Action::Remove, PeerAssignment { id, ..Default::default() })
                }
                _ => {}
            }
        }
    }

    fn record_change(&mut self, action: Action, peer: PeerAssignment) {
        self.last_change += 1;
        // Only the latest change of each node is kept.
        if let Some(previous) =
            self.last_change_by_node.insert(peer.id().to_owned(), self.last_change)
        {
            self.changes.remove(&previous);
        }

        let digest = shared_item::digest(&peer);
        let peer = Item::Peer(PeerAssignment { digest, ..peer });
        let change = PeerChange {
            digest: (action == Action::Update).then_some(digest),
            encoded: shared_item::encode(action, peer, None),
        };
        self.changes.insert(self.last_change, change);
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
    pub(crate) fn changed_since(&self, node_id: &Id<Node>, after: u64) -> bool {
        self.last_change_by_node.get(node_id).is_some_and(|last| *last > after)
    }

    /// Returns the encoded peers that are not `known`, and adds the digests of the others to
    /// `retained`.
    pub(crate) fn unknown_peers(&self, known: &KnownDigests, retained: &mut Vec<u64>) -> Vec<u8> {
        let mut encoded = Vec::new();
        for change in self.changes.values() {
            match change.digest {
                Some(digest) if known.contains(digest) => retained.push(digest),
                Some(_) => encoded.extend_from_slice(&change.encoded),
                None => {}
            }
        }
        encoded
    }

    /// Returns the encoded changes after number `after`.
    pub(crate) fn changes_since(&mut self, after: u64) -> Bytes {
        if self.cached.after != after || self.cached.until != self.last_change {
            let changes: Vec<&[u8]> =
                self.changes.range(after + 1..).map(|(_, change)| &change.encoded[..]).collect();
            self.cached =
                EncodedChanges { after, until: self.last_change, bytes: changes.concat().into() };
        }
        self.cached.bytes.clone()
    }
}

/// Returns a change that removes the receiving node from its own peer list.
pub(crate) fn remove_self_change(node_id: &Id<Node>) -> AssignmentChange {
    let peer = PeerAssignment { id: node_id.into(), ..Default::default() };
    let assignment = Some(Assignment { item: Some(Item::Peer(peer)) });
    AssignmentChange { action: Action::Remove.into(), assignment, patch: None }
}

fn manager_peer(node: &Node) -> Option<ManagerPeer> {
    let addr = node.manager_status.as_ref().map(|m| m.addr.clone()).filter(|a| !a.is_empty())?;
    Some(ManagerPeer { node_id: node.id.clone(), addr })
}

/// Returns the node's peer entry, or `None` if it has not reported a description and so has no
/// address, or if it is not admitted yet.
fn peer_assignment(node: &Node) -> Option<PeerAssignment> {
    // Nodes serve the requests of any peer with a valid certificate.
    if node.is_unconfirmed() {
        return None;
    }

    let description = node.description.as_ref()?;
    let endpoints: Vec<String> = node.endpoints().iter().map(ToString::to_string).collect();

    Some(PeerAssignment {
        id: node.id.clone(),
        hostname: description.hostname.clone(),
        data_path_addr: description.data_path_addr.clone(),
        listen_addr: description.listen_addr.clone(),
        endpoints,
        verified_addrs: node.verified_addrs().iter().map(ToString::to_string).collect(),
        translated: node.is_translated(),
        manager: node.manager_status.is_some(),
        created_index: node.meta.as_ref().map_or(0, |meta| meta.created_index),
        data_path_mtu: description.data_path_mtu,
        tunnel_keys: description.tunnel_keys.clone(),
        platform: description.platform.clone(),
        digest: 0,
        // Containers keep running while the daemon restarts or the leader changes.
        ready: !node.is_down(),
    })
}

/// Returns whether the node's peer entry has changed.
pub(crate) fn differs(old: Option<&Node>, new: Option<&Node>) -> bool {
    old.and_then(peer_assignment) != new.and_then(peer_assignment)
}
