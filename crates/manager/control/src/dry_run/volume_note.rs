//! Describes the effect of a simulated change on the volumes of a slot.

use swarm_api::size::format_decimal;
use swarm_api::{Mount, Service, Task, Volume, VolumeOperationKind};
use swarm_orchestrator::volume::owner_hostname;
use swarm_raft_store::View;
use swarm_spec::volume::claim;

use crate::volume::unprotected;

/// Returns the note for the slot in which `new` replaces `old`. Empty if the task finds its data in
/// place.
pub fn describe(before: &View, after: &View, old: Option<&Task>, new: &Task) -> String {
    if new.node_id().is_none() {
        return String::new();
    }
    let Some(service) = after.get::<Service>(new.service_id()) else { return String::new() };
    let Some(spec) = new.spec.as_deref() else { return String::new() };

    let mut names: Vec<String> = claim::named_mounts(spec)
        .filter(|mount| is_local(mount))
        .filter_map(|mount| claim::volume_name(service, mount, new.slot))
        .collect();
    names.sort();
    names.dedup();

    let mut notes = Vec::new();
    for name in &names {
        let binding = new.volumes.iter().find(|binding| binding.name == *name);
        let old_volume = binding.and_then(|binding| before.get::<Volume>(binding.volume_id()));
        let new_volume = binding.and_then(|binding| after.get::<Volume>(binding.volume_id()));

        if let (Some(old_volume), Some(new_volume)) = (old_volume, new_volume)
            && old_volume.node_id().is_some()
        {
            // The volume already had a node, so its data either stays or moves.
            if old_volume.node_id != new_volume.node_id {
                let size = format_decimal(old_volume.size_bytes);
                let from = owner_hostname(before, old_volume);
                let to = owner_hostname(after, new_volume);
                notes.push(if has_failed_over(new_volume) {
                    format!(
                        "switches to the standby copy of volume {name} on {to}, which can lack the \
                         latest writes"
                    )
                } else {
                    format!("moves volume {name} ({size}) from {from} to {to}")
                });
            }
        } else if let Some(volume) = new_volume
            && is_new_copy(volume, old_volume)
        {
            // The volume had no node before, but a move or restore has created its copy. For
            // example, an unmanaged volume was adopted on another node and then moved here.
            notes.push(format!("copies existing data into volume {name} on {}", volume.hostname));
        } else if !node_has_volume(before, service, old, new, name) {
            notes.push(format!("starts with a new, empty volume {name}"));
        }
    }

    if let Some(old) = old.filter(|old| old.node_id().is_some()) {
        let mut data = unprotected::image_volumes(old, spec);
        data.extend(unprotected::anonymous_volumes(spec));
        if old.node_id != new.node_id {
            data.extend(unprotected::host_paths(spec));
        }
        if !data.is_empty() {
            notes.push(format!("leaves behind the data of {}", data.join(", ")));
        }
    }
    notes.join("; ")
}

/// Returns whether the mount's data is stored on the node, as opposed to an NFS share, for example.
fn is_local(mount: &Mount) -> bool {
    matches!(mount.volume_driver.as_str(), "" | "local") && mount.volume_driver_opts.is_empty()
}

fn has_failed_over(volume: &Volume) -> bool {
    volume.history.last().is_some_and(|last| last.kind() == VolumeOperationKind::Failover)
}

/// Returns whether a move or restore created the volume's current copy during the simulation.
fn is_new_copy(volume: &Volume, before: Option<&Volume>) -> bool {
    before.is_none_or(|before| before.generation != volume.generation)
        && volume.history.iter().any(|operation| operation.generation == volume.generation)
}

/// Returns whether the node of `new` already has a volume `name`.
fn node_has_volume(
    before: &View,
    service: &Service,
    old: Option<&Task>,
    new: &Task,
    name: &str,
) -> bool {
    let node = before.node_of(new);
    if node.is_some_and(|node| node.volumes.iter().any(|local| local.name == name)) {
        return true;
    }

    // A volume that the previous task mounted on this node counts even if the node has not reported
    // it.
    let Some(old) = old.filter(|old| old.node_id == new.node_id) else { return false };
    let Some(old_spec) = old.spec.as_deref() else { return false };
    claim::named_mounts(old_spec)
        .any(|mount| claim::volume_name(service, mount, new.slot).as_deref() == Some(name))
}
