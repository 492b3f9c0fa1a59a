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

    let mut macs: BTreeSet<&[u8]> = view.all::<Node>().flat_map(ineligible_macs).collect();
    // The record of a host that has joined again stays down, with the same MAC address.
    for eligible in view.all::<Node>().filter(|node| node.may_hold_floating_addresses()) {
        for status in eligible.floating_addresses() {
            macs.remove(status.mac.as_slice());
        }
    }

    Some(FloatingAssignment {
        addresses: addresses.to_vec(),
        eligible: node.may_hold_floating_addresses(),
        ineligible_macs: macs.into_iter().map(<[u8]>::to_vec).collect(),
    })
}

/// Returns whether a change of a node can affect the assignments. `None` is a missing node.
pub(crate) fn is_affected(view: &View, old: Option<&Node>, new: Option<&Node>) -> bool {
    let is_enabled = view.cluster().is_some_and(|cluster| !cluster.floating_addresses().is_empty());
    is_enabled && old.map(inputs) != new.map(inputs)
}

/// Returns the properties of a node that the assignments depend on.
fn inputs(node: &Node) -> (bool, Vec<&[u8]>) {
    (node.may_hold_floating_addresses(), macs(node))
}

fn ineligible_macs(node: &Node) -> Vec<&[u8]> {
    if node.may_hold_floating_addresses() { Vec::new() } else { macs(node) }
}

fn macs(node: &Node) -> Vec<&[u8]> {
    node.floating_addresses().iter().map(|status| status.mac.as_slice()).collect()
}
