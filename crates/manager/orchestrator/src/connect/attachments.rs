//! Address allocation for standalone containers attached to cluster networks. Each node reports its
//! complete set of attachments, which is stored in the node object so that the orchestrator treats
//! the addresses as used.

use std::collections::HashMap;

use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{ContainerAttachment, Network, Node, NodeRole};
use swarm_raft_store::View;

use super::NetworkConnector;
use crate::allocate::{AllocationError, IpPools, allocate_address, claim_address, network_name};
use crate::pass::Pass;

/// Result of replacing a node's container attachments.
pub struct SyncResult {
    pub node: Node,
    /// Networks that were expanded.
    pub networks: Vec<Network>,
    /// The resulting attachment or error for each requested attachment, in request order.
    pub results: Vec<Result<ContainerAttachment, AllocationError>>,
}

impl NetworkConnector {
    /// Replaces the node's container attachments with `requested` and allocates any missing
    /// addresses.
    pub fn sync_attachments(
        &mut self,
        view: &View,
        node: &Node,
        requested: Vec<ContainerAttachment>,
    ) -> SyncResult {
        self.0.update(view);
        // The pass only allocates addresses, so it needs neither IDs nor the time.
        let mut no_ids = String::new;
        let mut pass = Pass::new(&self.0, UnixTime::EPOCH, &mut no_ids);

        let mut node = node.clone();
        // Release removed attachments first, so that their addresses can be reused.
        node.container_attachments.retain(|existing| {
            requested.iter().any(|attachment| is_same_attachment(attachment, existing))
        });
        pass.put_node(node.clone());

        let mut pools = IpPools::new(&pass);
        let mut quota = AddressQuota { node: &node, remaining: HashMap::new() };
        let mut results = Vec::new();
        for attachment in requested {
            let address = container_address(&mut pass, &mut pools, &mut quota, &attachment);
            results.push(address.map(|address| ContainerAttachment { address, ..attachment }));
        }

        // The node may have been attached to new networks.
        let mut node = pass.nodes.remove(node.id()).unwrap_or(node);
        node.container_attachments = results.iter().flatten().cloned().collect();
        SyncResult { node, networks: pass.networks.into_values().collect(), results }
    }
}

/// Returns the address for an attachment on the node of `quota`, allocating it if necessary.
fn container_address(
    pass: &mut Pass<'_>,
    pools: &mut IpPools,
    quota: &mut AddressQuota<'_>,
    attachment: &ContainerAttachment,
) -> Result<String, AllocationError> {
    let node = quota.node;
    let network_id = attachment.network_id();
    let address = &attachment.address;

    // A node that missed an earlier response repeats its request, and gets the same address.
    let existing =
        node.container_attachments.iter().find(|existing| is_same_attachment(attachment, existing));
    if let Some(existing) = existing
        && (address.is_empty() || *address == existing.address)
    {
        return Ok(existing.address.clone());
    }

    quota.charge(pass, pools, network_id)?;
    if address.is_empty() {
        allocate_address(pass, pools, node.id(), network_id)
    } else {
        claim_address(pass, pools, node.id(), network_id, address)
    }
}

/// Limits the addresses used by a worker's containers, so that a worker cannot exhaust a network or
/// expand it indefinitely.
struct AddressQuota<'n> {
    /// The node, with only its retained attachments.
    node: &'n Node,
    /// Remaining number of addresses, by network ID.
    remaining: HashMap<IdBuf<Network>, u64>,
}

impl AddressQuota<'_> {
    /// Charges one address to the network's quota. Fails if the quota is exhausted.
    fn charge(
        &mut self,
        pass: &Pass<'_>,
        pools: &mut IpPools,
        network_id: &Id<Network>,
    ) -> Result<(), AllocationError> {
        let node = self.node;
        let Some(pool) = pools.get(pass, network_id) else { return Ok(()) };
        if node.role() != NodeRole::Worker {
            return Ok(());
        }

        let remaining = self.remaining.entry(network_id.to_owned()).or_insert_with(|| {
            let containers = node.container_attachments.iter();
            let used = containers.filter(|a| a.network_id() == network_id).count() as u64;
            // A network that expands is limited by its current size: the containers may use half of
            // it.
            if pool.auto_expands() {
                return (pool.size() / 2).saturating_sub(used);
            }

            // In a network of fixed size, the free addresses must not fall below the number that
            // the containers use. With 10 free and 2 used, 4 more can be allocated, which leaves 6
            // of each. A node that is not attached yet needs an address too.
            let is_attached = node.attachments.iter().any(|a| a.network_id() == network_id);
            let node_addresses = if is_attached { 0 } else { 1 };
            pool.free_count().saturating_sub(used + node_addresses) / 2
        });

        if *remaining == 0 {
            return Err(AllocationError::QuotaExceeded { network: network_name(pass, network_id) });
        }
        *remaining -= 1;
        Ok(())
    }
}

/// Returns whether both attachments refer to the same container and network.
fn is_same_attachment(a: &ContainerAttachment, b: &ContainerAttachment) -> bool {
    a.container_id == b.container_id && a.network_id == b.network_id
}
