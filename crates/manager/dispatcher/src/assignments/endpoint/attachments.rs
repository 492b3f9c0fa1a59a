//! Endpoint assignments for attached containers, which belong to no service. All of a node's
//! containers on one network share an unnamed endpoint that uses the node ID as its service ID.

use std::collections::BTreeMap;

use swarm_api::id::Id;
use swarm_api::{
    Backend, ContainerAttachment, EndpointAssignment, Network, Node, NodeRole, Service,
};
use swarm_raft_store::View;

use super::short_id;

/// Returns the service ID under which the node's attached containers are published. They have no
/// service, so the node's ID takes its place.
pub(crate) fn service_id(node_id: &Id<Node>) -> &Id<Service> {
    Id::new(node_id)
}

/// Inverse of [`service_id`].
pub(super) fn node_id(service_id: &Id<Service>) -> &Id<Node> {
    Id::new(service_id)
}

/// Returns the per-network endpoints of a node's attached containers. Empty if the node is down.
pub(super) fn node_endpoints(view: &View, node_id: &Id<Node>) -> Vec<EndpointAssignment> {
    let Some(node) = view.get::<Node>(node_id).filter(|node| !node.is_down()) else {
        return Vec::new();
    };

    let mut backends: BTreeMap<&Id<Network>, Vec<Backend>> = BTreeMap::new();
    for attachment in &node.container_attachments {
        backends.entry(attachment.network_id()).or_default().push(backend(node, attachment));
    }

    backends
        .into_iter()
        .map(|(network_id, backends)| EndpointAssignment {
            id: format!("{node_id}/{network_id}"),
            service_id: service_id(node_id).into(),
            network_id: network_id.into(),
            backends,
            ..EndpointAssignment::default()
        })
        .collect()
}

fn backend(node: &Node, attachment: &ContainerAttachment) -> Backend {
    let names = [short_id(&attachment.container_id).to_owned(), attachment.name.clone()];
    let names = names.into_iter().filter(|name| !name.is_empty()).chain(attachment.aliases.clone());

    // A name with dots could shadow an external domain name. A worker's containers therefore get
    // such names only as local names.
    let is_worker = node.role() == NodeRole::Worker;
    let (local_names, names) = names.partition(|name| is_worker && name.contains('.'));

    Backend {
        task_id: attachment.container_id.clone(),
        task_name: attachment.name.clone(),
        address: attachment.address.clone(),
        node_id: node.id.clone(),
        names,
        local_names,
        claimed_at: attachment.claimed_at,
        ready: true,
        starting: false,
        static_ipv6: String::new(),
    }
}
