//! Addresses of guests: containers that a node's users run by themselves, in networks of the cluster. The node names all that it
//! has, and the passes see by its object which addresses are in use.

use std::collections::HashMap;

use swarm_api::object::Stored;
use swarm_api::{Guest, Network, Node, NodeRole};
use swarm_raft_store::View;

use super::Connector;
use crate::reconcile::allocate::{Pools, attach_one, claim_one};
use crate::reconcile::pass::Pass;

/// A node with other guests than before.
pub(crate) struct Hosted {
    pub(crate) node: Node,
    /// Networks that had to grow.
    pub(crate) networks: Vec<Network>,
    /// Each guest as the node has it from now on, or why it cannot; in the order of the request.
    pub(crate) places: Vec<Result<Guest, String>>,
}

impl Connector {
    /// The node with these guests and no others. Those without an address get one.
    pub(crate) fn host(&mut self, view: &View, node: &Node, wanted: Vec<Guest>) -> Hosted {
        self.0.follow(view);
        let mut no_ids = String::new;
        let mut pass = Pass::new(&self.0, 0, &mut no_ids);
        let mut node = node.clone();
        // The addresses of those that have gone are free for the others.
        node.guests.retain(|had| wanted.iter().any(|guest| is_same(guest, had)));
        let (id, kept) = (node.id.clone(), node.guests.clone());
        pass.put_node(node.clone());
        let mut pools = Pools::of(&pass);
        let mut quota = AddressQuota { node: &node, remaining: HashMap::new() };
        let mut place = |mut guest: Guest| {
            let had = kept.iter().find(|had| is_same(&guest, had)).map(|had| &had.address);
            // An earlier answer may not have reached the node.
            if let Some(had) = had.filter(|had| guest.address.is_empty() || guest.address == **had)
            {
                guest.address.clone_from(had);
                return Ok(guest);
            }
            quota.take(&pass, &mut pools, &guest.network_id)?;
            guest.address = if guest.address.is_empty() {
                attach_one(&mut pass, &mut pools, &id, &guest.network_id)?
            } else {
                let asked = (guest.network_id.as_str(), guest.address.as_str());
                claim_one(&mut pass, &mut pools, &id, asked)?
            };
            Ok(guest)
        };
        let places: Vec<Result<Guest, String>> = wanted.into_iter().map(&mut place).collect();
        // It may have come into networks.
        let mut node = pass.nodes.remove(&id).unwrap_or(node);
        node.guests = places.iter().flatten().cloned().collect();
        Hosted { node, networks: pass.networks.into_values().collect(), places }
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
            let held = node.guests.iter().filter(|g| g.network_id == network_id).count() as u64;
            if pool.grows() {
                return (pool.size() / 2).saturating_sub(held);
            }
            // At least as many addresses stay free as the containers hold. The node may need one itself.
            let is_attached = node.attachments.iter().any(|a| a.network_id == network_id);
            pool.left().saturating_sub(held + u64::from(!is_attached)) / 2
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
fn is_same(one: &Guest, other: &Guest) -> bool {
    (&one.container_id, &one.network_id) == (&other.container_id, &other.network_id)
}
