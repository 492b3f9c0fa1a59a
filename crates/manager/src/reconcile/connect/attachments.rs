//! Addresses of guests: containers that a node's users run by themselves, in networks of the cluster. The node names all that it
//! has, and the passes see by its object which addresses are in use.

use std::collections::HashMap;

use swarm_api::object::Stored;
use swarm_api::{ContainerAttachment, Network, Node, NodeRole};
use swarm_raft_store::View;

use super::Connector;
use crate::reconcile::allocate::{Pools, allocate_address, claim_address};
use crate::reconcile::pass::Pass;

/// A node with other guests than before.
pub(crate) struct SyncResult {
    pub(crate) node: Node,
    /// Networks that had to grow.
    pub(crate) networks: Vec<Network>,
    /// Each guest as the node has it from now on, or why it cannot; in the order of the request.
    pub(crate) results: Vec<Result<ContainerAttachment, String>>,
}

impl Connector {
    /// The node with these guests and no others. Those without an address get one.
    pub(crate) fn sync_attachments(
        &mut self,
        view: &View,
        node: &Node,
        requested: Vec<ContainerAttachment>,
    ) -> SyncResult {
        self.0.update(view);
        let mut no_ids = String::new;
        let mut pass = Pass::new(&self.0, 0, &mut no_ids);
        let mut node = node.clone();
        // The addresses of those that have gone are free for the others.
        node.container_attachments.retain(|existing| {
            requested.iter().any(|attachment| is_same_attachment(attachment, existing))
        });
        let (id, retained) = (node.id.clone(), node.container_attachments.clone());
        pass.put_node(node.clone());
        let mut pools = Pools::new(&pass);
        let mut quota = AddressQuota { node: &node, remaining: HashMap::new() };
        let mut allocate = |mut attachment: ContainerAttachment| {
            let existing = retained
                .iter()
                .find(|existing| is_same_attachment(&attachment, existing))
                .map(|existing| &existing.address);
            // An earlier answer may not have reached the node.
            if let Some(existing) = existing.filter(|existing| {
                attachment.address.is_empty() || attachment.address == **existing
            }) {
                attachment.address.clone_from(existing);
                return Ok(attachment);
            }
            quota.take(&pass, &mut pools, &attachment.network_id)?;
            attachment.address = if attachment.address.is_empty() {
                allocate_address(&mut pass, &mut pools, &id, &attachment.network_id)?
            } else {
                let target = (attachment.network_id.as_str(), attachment.address.as_str());
                claim_address(&mut pass, &mut pools, &id, target)?
            };
            Ok(attachment)
        };
        let results: Vec<Result<ContainerAttachment, String>> =
            requested.into_iter().map(&mut allocate).collect();
        // It may have come into networks.
        let mut node = pass.nodes.remove(&id).unwrap_or(node);
        node.container_attachments = results.iter().flatten().cloned().collect();
        SyncResult { node, networks: pass.networks.into_values().collect(), results }
    }
}

/// Limits the addresses that a worker's containers take, so that a worker can neither fill a network nor keep growing it.
struct AddressQuota<'n> {
    /// The node, with the containers that keep their addresses.
    node: &'n Node,
    /// Number of further addresses that the node may take, by network ID.
    remaining: HashMap<String, u64>,
}

impl AddressQuota<'_> {
    /// Counts one more address in the network. Returns the error message if the quota is used up.
    fn take(&mut self, pass: &Pass<'_>, pools: &mut Pools, network_id: &str) -> Result<(), String> {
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
            // At least as many addresses stay free as the containers hold. The node may need one itself.
            let is_attached = node.attachments.iter().any(|a| a.network_id == network_id);
            pool.available().saturating_sub(used + u64::from(!is_attached)) / 2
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

/// Whether both are one container in one network.
fn is_same_attachment(a: &ContainerAttachment, b: &ContainerAttachment) -> bool {
    (&a.container_id, &a.network_id) == (&b.container_id, &b.network_id)
}
