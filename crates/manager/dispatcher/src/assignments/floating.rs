//! The input for the election of the holders of the floating addresses. The nodes hold that
//! election among themselves, so the managers only state who may take part.

use std::collections::BTreeSet;

use swarm_api::{FloatingAssignment, Node};
use swarm_raft_store::View;

/// Returns the node's assignment, or `None` if the cluster has no floating address.
pub(crate) fn assignment(view: &View, node: &Node) -> Option<FloatingAssignment> {
    let addresses = view.cluster()?.floating_addresses();
    if addresses.is_empty() {
        return None;
    }

    let served = served_addresses(view);
    let mut ineligible: BTreeSet<&[u8]> =
        view.all::<Node>().filter(|node| !is_eligible(node, &served)).flat_map(macs).collect();
    // The record of a host that has joined again stays down, with the same MAC address.
    for eligible in view.all::<Node>().filter(|node| is_eligible(node, &served)) {
        for status in eligible.floating_addresses() {
            ineligible.remove(status.mac.as_slice());
        }
    }

    Some(FloatingAssignment {
        addresses: addresses.to_vec(),
        eligible: is_eligible(node, &served),
        ineligible_macs: ineligible.into_iter().map(<[u8]>::to_vec).collect(),
    })
}

/// Returns the addresses that a node with a working HTTP proxy could hold.
fn served_addresses(view: &View) -> BTreeSet<&str> {
    let mut addresses = BTreeSet::new();
    for node in view.all::<Node>() {
        if node.may_hold_floating_addresses() && !has_proxy_error(node) {
            addresses.extend(node.floating_addresses().iter().map(|s| s.address.as_str()));
        }
    }
    addresses
}

/// A node whose proxy has failed yields only if a better node exists for each of its addresses.
/// Otherwise, a port 80 that is in use on all nodes would also take down the published ports.
fn is_eligible(node: &Node, served: &BTreeSet<&str>) -> bool {
    let is_replaceable =
        node.floating_addresses().iter().all(|status| served.contains(status.address.as_str()));
    let yields = has_proxy_error(node) && is_replaceable;
    node.may_hold_floating_addresses() && !yields
}

/// Unlike [`Node::http_proxy_error`], this keeps its result during a leader election.
fn has_proxy_error(node: &Node) -> bool {
    node.description.as_ref().is_some_and(|description| !description.http_proxy_error.is_empty())
}

/// Returns whether a change of a node can affect the assignments. `None` is a missing node.
pub(crate) fn is_affected(view: &View, old: Option<&Node>, new: Option<&Node>) -> bool {
    let is_enabled = view.cluster().is_some_and(|cluster| !cluster.floating_addresses().is_empty());
    is_enabled && old.map(inputs) != new.map(inputs)
}

/// Returns the properties of a node that the assignments depend on.
fn inputs(node: &Node) -> (bool, bool, Vec<&[u8]>) {
    (node.may_hold_floating_addresses(), has_proxy_error(node), macs(node))
}

fn macs(node: &Node) -> Vec<&[u8]> {
    node.floating_addresses().iter().map(|status| status.mac.as_slice()).collect()
}

#[cfg(test)]
mod tests {
    use swarm_api::{Cluster, FloatingAddressStatus};
    use swarm_orchestrator::testing::World;

    use super::*;

    const ADDRESS: &str = "192.0.2.100";

    fn report(world: &World, id: &str, mac: u8, proxy_error: &str) {
        world.edit::<Node>(id, |node| {
            let description = node.description.get_or_insert_default();
            description.http_proxy_error = proxy_error.into();
            description.floating_addresses = vec![FloatingAddressStatus {
                address: ADDRESS.into(),
                mac: vec![mac; 6],
                ..FloatingAddressStatus::default()
            }];
        });
    }

    #[test]
    fn node_with_a_failed_proxy_yields_only_to_a_better_node() {
        let world = World::unversioned(&["a", "b", "other-subnet"]);
        world.edit::<Cluster>("cluster", |cluster| {
            cluster.spec.get_or_insert_default().floating_addresses = vec![ADDRESS.into()];
        });
        let assigned = |id: &str| assignment(&world.store.view(), &world.get_node(id)).unwrap();
        report(&world, "a", 1, "");
        report(&world, "b", 2, "");
        let healthy = world.get_node("a");

        report(&world, "a", 1, "the proxy has exited");
        assert!(is_affected(&world.store.view(), Some(&healthy), Some(&world.get_node("a"))));
        assert!(!assigned("a").eligible && assigned("b").eligible);
        assert_eq!(assigned("b").ineligible_macs, [vec![1_u8; 6]]);

        report(&world, "b", 2, "the proxy has exited");
        assert!(assigned("a").eligible && assigned("b").eligible);
        assert!(assigned("b").ineligible_macs.is_empty());
    }
}
