//! Address allocation for standalone containers attached to cluster networks. Each node reports its complete set of
//! attachments, which is stored in the node object so that the reconciler treats the addresses as used.

use std::collections::HashMap;

use swarm_api::object::Stored;
use swarm_api::{ContainerAttachment, Network, Node, NodeRole};
use swarm_raft_store::View;

use super::NetworkConnector;
use crate::allocate::{IpPools, allocate_address, claim_address};
use crate::pass::Pass;

/// Result of replacing a node's container attachments.
pub struct SyncResult {
    pub node: Node,
    /// Networks that were expanded.
    pub networks: Vec<Network>,
    /// The resulting attachment or error for each requested attachment, in request order.
    pub results: Vec<Result<ContainerAttachment, String>>,
}

impl NetworkConnector {
    /// Replaces the node's container attachments with `requested` and allocates any missing addresses.
    pub fn sync_attachments(
        &mut self,
        view: &View,
        node: &Node,
        requested: Vec<ContainerAttachment>,
    ) -> SyncResult {
        self.0.update(view);
        let mut no_ids = String::new;
        let mut pass = Pass::new(&self.0, 0, &mut no_ids);
        let mut node = node.clone();
        // Release removed attachments first, so that their addresses can be reused.
        node.container_attachments.retain(|existing| {
            requested.iter().any(|attachment| is_same_attachment(attachment, existing))
        });
        let (node_id, retained) = (node.id.clone(), node.container_attachments.clone());
        pass.put_node(node.clone());
        let mut pools = IpPools::new(&pass);
        let mut quota = AddressQuota { node: &node, remaining: HashMap::new() };
        let mut allocate = |mut attachment: ContainerAttachment| {
            let existing = retained
                .iter()
                .find(|existing| is_same_attachment(&attachment, existing))
                .map(|existing| &existing.address);
            // Return the address that is already allocated, because the node may have missed an earlier response.
            if let Some(existing) = existing.filter(|existing| {
                attachment.address.is_empty() || attachment.address == **existing
            }) {
                attachment.address.clone_from(existing);
                return Ok(attachment);
            }
            quota.charge(&pass, &mut pools, &attachment.network_id)?;
            attachment.address = if attachment.address.is_empty() {
                allocate_address(&mut pass, &mut pools, &node_id, &attachment.network_id)?
            } else {
                let target = (attachment.network_id.as_str(), attachment.address.as_str());
                claim_address(&mut pass, &mut pools, &node_id, target)?
            };
            Ok(attachment)
        };
        let results: Vec<Result<ContainerAttachment, String>> =
            requested.into_iter().map(&mut allocate).collect();
        // The node may have been attached to new networks.
        let mut node = pass.nodes.remove(&node_id).unwrap_or(node);
        node.container_attachments = results.iter().flatten().cloned().collect();
        SyncResult { node, networks: pass.networks.into_values().collect(), results }
    }
}

/// Limits the addresses used by a worker's containers, so that a worker cannot exhaust a network or expand it indefinitely.
struct AddressQuota<'n> {
    /// The node, with only its retained attachments.
    node: &'n Node,
    /// Remaining number of addresses, by network ID.
    remaining: HashMap<String, u64>,
}

impl AddressQuota<'_> {
    /// Charges one address to the network's quota. Fails if the quota is exhausted.
    fn charge(
        &mut self,
        pass: &Pass<'_>,
        pools: &mut IpPools,
        network_id: &str,
    ) -> Result<(), String> {
        let node = self.node;
        let Some(pool) = pools.get(pass, network_id).filter(|_| node.role() == NodeRole::Worker)
        else {
            return Ok(());
        };
        let remaining = self.remaining.entry(network_id.to_owned()).or_insert_with(|| {
            let used =
                node.container_attachments.iter().filter(|g| g.network_id == network_id).count()
                    as u64;
            if pool.auto_expands() {
                return (pool.size() / 2).saturating_sub(used);
            }
            // Keep at least as many addresses free as the containers use. The node may need one too.
            let is_attached = node.attachments.iter().any(|a| a.network_id == network_id);
            pool.free_count().saturating_sub(used + u64::from(!is_attached)) / 2
        });
        *remaining = remaining.checked_sub(1).ok_or_else(|| {
            let name = pass.network(network_id).map_or(network_id, Stored::name);
            format!(
                "containers on a worker may use at most half of the available addresses of network \
                 {name}: add more with 'swarmctl network update --add-subnet CIDR {name}'"
            )
        })?;
        Ok(())
    }
}

/// Returns whether both attachments refer to the same container and network.
fn is_same_attachment(a: &ContainerAttachment, b: &ContainerAttachment) -> bool {
    (&a.container_id, &a.network_id) == (&b.container_id, &b.network_id)
}
