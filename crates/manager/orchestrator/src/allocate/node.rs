//! Node attachments. A node has an address in the ingress network and in every network used by its
//! tasks or attached containers.

use std::collections::BTreeSet;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Driver, Network, Node, NodeAttachment, Task};

use super::AllocationError;
use super::pool::IpPools;
use crate::pass::Pass;
use crate::slot::ingress_network;

/// Allocates the node's missing attachments and releases unused ones. Failures are retried by the
/// next pass over the node; dependent tasks report their own errors.
pub(crate) fn attach_node(pass: &mut Pass<'_>, pools: &mut Option<IpPools>, node_id: &Id<Node>) {
    let Some(node) = pass.node(node_id) else { return };

    let mut needed: BTreeSet<IdBuf<Network>> = BTreeSet::new();
    for task in pass.tasks_of_node(node_id).filter(|task| !task.is_terminal()) {
        needed.extend(task.networks.iter().map(|attachment| attachment.network_id().to_owned()));
    }
    needed.extend(
        node.container_attachments.iter().map(|container| container.network_id().to_owned()),
    );
    // A removed network stays in the store, and attached, until its last address is released.
    needed.retain(|id| {
        pass.network(id).is_some() || pass.view.get_including_deleted::<Network>(id).is_some()
    });

    // The first node is created before the ingress network has a subnet.
    if let Some(ingress) = ingress_network(pass)
        && !ingress.subnet.is_empty()
    {
        needed.insert(ingress.id().to_owned());
    }

    let attached: BTreeSet<IdBuf<Network>> =
        node.attachments.iter().map(|a| a.network_id().to_owned()).collect();
    if needed == attached {
        return;
    }

    let mut node = node.clone();
    node.attachments.retain(|a| needed.contains(a.network_id()));
    pass.put_node(node);

    for network_id in needed.difference(&attached) {
        let pools = pools.get_or_insert_with(|| IpPools::new(pass));
        if let Err(error) = add_node_attachment(pass, pools, node_id, network_id) {
            let reason = error.to_string();
            tracing::warn!(
                node_id = node_id.as_str(),
                network_id = network_id.as_str(),
                reason,
                "failed to allocate node address"
            );
        }
    }
}

/// Returns whether the task's node is missing an attachment to one of the task's networks.
pub(crate) fn needs_node_attachment(pass: &Pass<'_>, task: &Task) -> bool {
    let Some(node) = pass.node_of(task) else { return false };
    let is_attached = |id| node.attachments.iter().any(|a| a.network_id() == id);
    !task.is_terminal() && task.networks.iter().any(|a| !is_attached(a.network_id()))
}

/// Returns the node's address in a network.
pub(crate) fn node_address<'d>(
    pass: &'d Pass<'_>,
    node_id: &Id<Node>,
    network_id: &Id<Network>,
) -> Option<&'d str> {
    let attachments = &pass.node(node_id)?.attachments;
    attachments.iter().find(|a| a.network_id() == network_id).map(|a| a.address.as_str())
}

/// Attaches the node to a network and allocates an address if the driver requires one.
pub(crate) fn add_node_attachment(
    pass: &mut Pass<'_>,
    pools: &mut IpPools,
    node_id: &Id<Node>,
    network_id: &Id<Network>,
) -> Result<(), AllocationError> {
    let Some(mut node) = pass.node(node_id).cloned() else { return Ok(()) };
    // With these drivers, the attachment only records that the node uses the network.
    let address = match pass.network(network_id).map(|network| network.driver()) {
        Some(Driver::Bridge | Driver::Macvlan | Driver::Ipvlan) => String::new(),
        _ => pools.allocate(pass, network_id)?,
    };

    node.attachments.push(NodeAttachment { network_id: network_id.into(), address });
    pass.put_node(node);
    Ok(())
}
