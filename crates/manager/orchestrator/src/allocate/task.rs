//! Address allocation for scheduled tasks.

use swarm_api::id::Id;
use swarm_api::{Network, NetworkAttachment, Node, Service, Task, name};

use super::node::{add_node_attachment, node_address};
use super::pool::IpPools;
use super::{AllocationError, static_address};
use crate::pass::Pass;
use crate::slot::ingress_network;

/// Allocates an address in each of the task's networks and attaches its node where necessary. On
/// failure, the task's addresses are released.
pub(crate) fn attach_task(
    pass: &mut Pass<'_>,
    pools: &mut IpPools,
    service: &Service,
    task: &Task,
    node_id: &Id<Node>,
) -> Result<Vec<NetworkAttachment>, AllocationError> {
    let mut attachments = task_attachments(pass, service, task)?;
    static_address::check_available(pass, pools, service, task)?;

    for index in 0..attachments.len() {
        match task_address(pass, pools, task, node_id, attachments[index].network_id()) {
            Ok(address) => attachments[index].address = address,
            Err(error) => {
                for allocated in &attachments[..index] {
                    pools.release(allocated.network_id(), &allocated.address);
                }
                return Err(error);
            }
        }
    }

    // An attachment records only an IPv4 address, so static IPv6 addresses are counted here.
    for config in task.spec.iter().flat_map(|spec| &spec.networks) {
        if let Some(address) = config.static_ipv6() {
            pools.add_user(config.network_id(), address.into());
        }
    }
    Ok(attachments)
}

/// Takes the task's static IPv4 address in the network, or allocates one if it has none.
fn task_address(
    pass: &mut Pass<'_>,
    pools: &mut IpPools,
    task: &Task,
    node_id: &Id<Node>,
    network_id: &Id<Network>,
) -> Result<String, AllocationError> {
    let config = task.spec.as_deref().and_then(|spec| spec.static_attachment(network_id));
    let Some(address) = config.and_then(|config| config.static_ipv4()) else {
        return allocate_address(pass, pools, node_id, network_id);
    };

    ensure_node_attached(pass, pools, node_id, network_id)?;
    pools.add_user(network_id, address.into());
    Ok(address.to_string())
}

/// Allocates an address in a network, attaching the node first if necessary.
pub(crate) fn allocate_address(
    pass: &mut Pass<'_>,
    pools: &mut IpPools,
    node_id: &Id<Node>,
    network_id: &Id<Network>,
) -> Result<String, AllocationError> {
    ensure_node_attached(pass, pools, node_id, network_id)?;

    // The node allocates the address and reports it with the task's status.
    if pass.network(network_id).is_some_and(|network| network.is_configured_per_node()) {
        return Ok(String::new());
    }
    pools.allocate(pass, network_id)
}

/// Like [`allocate_address`], but allocates a specific address.
pub(crate) fn claim_address(
    pass: &mut Pass<'_>,
    pools: &mut IpPools,
    node_id: &Id<Node>,
    network_id: &Id<Network>,
    address: &str,
) -> Result<String, AllocationError> {
    pools.claim(pass, network_id, address)?;
    if let Err(error) = ensure_node_attached(pass, pools, node_id, network_id) {
        pools.release(network_id, address);
        return Err(error);
    }
    Ok(address.to_owned())
}

fn ensure_node_attached(
    pass: &mut Pass<'_>,
    pools: &mut IpPools,
    node_id: &Id<Node>,
    network_id: &Id<Network>,
) -> Result<(), AllocationError> {
    if node_address(pass, node_id, network_id).is_some() {
        return Ok(());
    }
    add_node_attachment(pass, pools, node_id, network_id)
}

/// Returns the task's network attachments, without addresses.
fn task_attachments(
    pass: &Pass<'_>,
    service: &Service,
    task: &Task,
) -> Result<Vec<NetworkAttachment>, AllocationError> {
    let mut attachments: Vec<NetworkAttachment> = Vec::new();
    let configs = task.spec.as_ref().map_or(&[][..], |s| &s.networks);
    for config in configs.iter().filter(|c| !name::is_predefined_network(&c.target)) {
        if pass.network(config.network_id()).is_none() {
            return Err(AllocationError::NetworkRemoved { network: config.target.clone() });
        }
        let network_id = config.target.clone();
        attachments.push(NetworkAttachment { network_id, ..NetworkAttachment::default() });
    }

    if service.needs_ingress_network()
        && let Some(network) = ingress_network(pass)
        && attachments.iter().all(|a| a.network_id != network.id)
    {
        let network_id = network.id.clone();
        attachments.push(NetworkAttachment { network_id, ..NetworkAttachment::default() });
    }

    Ok(attachments)
}
