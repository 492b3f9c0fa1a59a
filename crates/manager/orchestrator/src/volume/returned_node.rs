//! Nodes that return with their volumes, but that the managers cannot simply trust again.
//!
//! - A host that runs `leave` and `join` is a new node with the disk of the old one.
//! - A node that is restored from a VM snapshot has volumes that may lack recent writes.
//!
//! In both cases, the tasks wait for one command of an admin. This module determines the volumes to
//! which that command applies.

use swarm_api::{Node, Volume};
use swarm_raft_store::View;

/// Returns the node as which the host of `old` has joined again.
///
/// A new node takes over a hostname only if it joins from the address of the previous owner while
/// that owner is away. That is not proof, so the result must never be used without an admin.
pub fn rejoined_as<'v>(view: &'v View, old: &Node) -> Option<&'v Node> {
    if !old.is_down() || !old.has_hostname_conflict() {
        return None;
    }

    let joined_at = |node: &Node| node.meta.as_ref().map(|meta| meta.created_index);
    view.all::<Node>().find(|node| {
        node.is_ready()
            && node.verified_hostname() == Some(old.hostname())
            && joined_at(node) > joined_at(old)
    })
}

/// Returns the node as which the volume's host has joined again, if it still has the current copy.
pub fn rejoined_owner<'v>(view: &'v View, volume: &Volume) -> Option<&'v Node> {
    let node = rejoined_as(view, view.owner_of(volume)?)?;
    reports_current_copy(node, volume).then_some(node)
}

/// Returns the node that receives the volume when an admin removes its owner.
///
/// That is the [`rejoined_owner`], if its copy is the only conflicting one. A copy is recorded as
/// a conflict only if its node satisfies the placement constraints of the volume's services.
pub fn next_owner<'v>(view: &'v View, volume: &Volume) -> Option<&'v Node> {
    let node = rejoined_owner(view, volume)?;
    let [conflict] = &volume.conflicts[..] else { return None };

    let is_current_copy = conflict.node_id == node.id && conflict.generation == volume.generation;
    (is_current_copy && volume.operation.is_none()).then_some(node)
}

/// Returns the volume's node if it was reverted to an older disk, and that disk has the volume.
///
/// The disk lacks a volume that was created or moved there after the snapshot. A volume that is
/// being restored, or is failing over, is about to get other data.
pub fn reverted_owner<'v>(view: &'v View, volume: &Volume) -> Option<&'v Node> {
    let is_being_replaced = volume.operation.iter().any(|op| op.kind().creates_generation());
    if !volume.is_reverted() || is_being_replaced {
        return None;
    }

    view.owner_of(volume).filter(|node| node.is_ready() && reports_current_copy(node, volume))
}

fn reports_current_copy(node: &Node, volume: &Volume) -> bool {
    let mut inventory = node.volumes.iter();
    inventory.any(|local| local.volume_id == volume.id && local.generation == volume.generation)
}
