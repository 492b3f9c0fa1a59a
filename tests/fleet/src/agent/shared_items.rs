//! The endpoints, peers and lists of nodes of a simulated node.
//!
//! A real node decodes and keeps all of them. Here, a thousand nodes share one machine with the
//! managers, so only the probed service is decoded. Of the other items, the digest is enough to
//! check each patch and to resume with a new leader.

use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

use prost::Message;
use prost::bytes::Bytes;
use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::{AssignmentPatch, EndpointAssignment};
use swarm_rpc::AssignmentsMessage;
use swarm_rpc::assignments_message::Type;

use crate::workload::PROBED_SERVICE;

// These messages are the parts of `AssignmentsMessage` and its fields that are decoded.

#[derive(Message)]
struct Changes {
    #[prost(message, repeated, tag = "4")]
    changes: Vec<Change>,
}

#[derive(Message)]
struct Change {
    #[prost(int32, tag = "1")]
    action: i32,
    #[prost(message, optional, tag = "2")]
    assignment: Option<EncodedItem>,
    #[prost(message, optional, tag = "200")]
    patch: Option<AssignmentPatch>,
}

#[derive(Message)]
struct EncodedItem {
    #[prost(bytes = "bytes", optional, tag = "5")]
    endpoint: Option<Bytes>,
    #[prost(message, optional, tag = "6")]
    peer: Option<Header>,
    #[prost(message, optional, tag = "200")]
    network_nodes: Option<Header>,
}

#[derive(Message)]
struct Header {
    #[prost(string, tag = "1")]
    id: String,
    /// For an endpoint, the name of its service.
    #[prost(bytes = "bytes", tag = "3")]
    name: Bytes,
    #[prost(fixed64, tag = "200")]
    digest: u64,
}

#[derive(Default)]
pub struct SharedItems {
    /// Digests by the IDs of the items, which are unique across their kinds.
    digests: HashMap<String, u64>,
    /// The endpoints of the probed service by network ID.
    pub probed: HashMap<String, ProbedEndpoint>,
}

pub struct ProbedEndpoint {
    /// IDs of the tasks that the node routes to.
    pub ready: BTreeSet<String>,
    /// Time at which `ready` last changed.
    pub changed_at: Instant,
}

impl SharedItems {
    pub fn digests(&self) -> Vec<u64> {
        self.digests.values().copied().collect()
    }

    /// Applies a message. Panics if it refers to a version that this node does not have.
    pub fn apply(&mut self, message: &AssignmentsMessage, now: Instant) {
        if message.r#type() == Type::Complete {
            let retained: BTreeSet<u64> = message.retained_digests.iter().copied().collect();
            self.digests.retain(|_, digest| retained.contains(digest));
            assert_eq!(self.digests.len(), retained.len(), "an unknown digest was retained");
        }

        for change in Changes::decode(message.shared_changes.clone()).unwrap().changes {
            self.apply_shared(change, now);
        }

        for change in message.changes.iter().filter(|change| change.action() == Action::Remove) {
            let id = match change.assignment.as_ref().and_then(|a| a.item.as_ref()) {
                Some(Item::Endpoint(endpoint)) => &endpoint.id,
                Some(Item::Peer(peer)) => &peer.id,
                Some(Item::NetworkNodes(nodes)) => &nodes.id,
                _ => continue,
            };
            self.digests.remove(id);
        }
    }

    fn apply_shared(&mut self, change: Change, now: Instant) {
        let EncodedItem { endpoint, peer, network_nodes } = change.assignment.unwrap();
        let header = match &endpoint {
            Some(encoded) => Header::decode(encoded.clone()).unwrap(),
            None => peer.or(network_nodes).unwrap(),
        };
        if change.action == i32::from(Action::Remove) {
            self.digests.remove(&header.id);
            return;
        }

        let previous = self.digests.insert(header.id, header.digest);
        if let Some(patch) = &change.patch {
            assert_eq!(previous, Some(patch.base_digest), "a patch has an unknown base");
        }
        if let Some(encoded) = endpoint
            && header.name == PROBED_SERVICE
        {
            self.update_probed(EndpointAssignment::decode(encoded).unwrap(), change.patch, now);
        }
    }

    fn update_probed(
        &mut self,
        endpoint: EndpointAssignment,
        patch: Option<AssignmentPatch>,
        now: Instant,
    ) {
        let probed = self
            .probed
            .entry(endpoint.network_id)
            .or_insert_with(|| ProbedEndpoint { ready: BTreeSet::new(), changed_at: now });

        let mut is_changed = patch.is_none();
        match patch {
            Some(patch) => {
                for id in &patch.removed_ids {
                    is_changed |= probed.ready.remove(id);
                }
            }
            None => probed.ready.clear(),
        }

        for backend in endpoint.backends {
            is_changed |= if backend.ready {
                probed.ready.insert(backend.task_id)
            } else {
                probed.ready.remove(&backend.task_id)
            };
        }
        if is_changed {
            probed.changed_at = now;
        }
    }
}
