//! Describes the effect of a simulated change on the volumes of a slot.

use swarm_api::size::format_decimal;
use swarm_api::{Mount, Node, Service, Task, Volume};
use swarm_orchestrator::volume::owner_hostname;
use swarm_raft_store::View;
use swarm_spec::volume::claim;

/// Returns the note for the slot in which `new` replaces `old`. Empty if the task finds its data in place.
pub fn describe(before: &View, after: &View, old: Option<&Task>, new: &Task) -> String {
    let service = after.get::<Service>(&new.service_id).filter(|_| !new.node_id.is_empty());
    let (Some(service), Some(spec)) = (service, new.spec.as_deref()) else { return String::new() };
    let is_local = |mount: &&Mount| {
        matches!(mount.volume_driver.as_str(), "" | "local") && mount.volume_driver_opts.is_empty()
    };
    let mounts = claim::named_mounts(spec).filter(is_local);
    let mut names: Vec<String> =
        mounts.filter_map(|m| claim::volume_name(service, m, new.slot)).collect();
    names.sort();
    names.dedup();
    let note = |name: &String| {
        let binding = new.volumes.iter().find(|binding| binding.name == *name);
        let source = binding.and_then(|binding| before.get::<Volume>(&binding.volume_id));
        let volume = binding.and_then(|binding| after.get::<Volume>(&binding.volume_id));
        match (source.filter(|source| !source.node_id.is_empty()), volume) {
            (Some(source), Some(volume)) => (source.node_id != volume.node_id).then(|| {
                let size = format_decimal(source.size_bytes);
                let (from, to) = (owner_hostname(before, source), owner_hostname(after, volume));
                format!("moves volume {name} ({size}) from {from} to {to}")
            }),
            // The volume was adopted on another node, or is the result of a restore.
            (None, Some(volume)) if is_new_copy(volume, source) => {
                Some(format!("copies existing data into volume {name} on {}", volume.hostname))
            }
            _ => (!has_data(before, service, old, new, name))
                .then(|| format!("starts with a new, empty volume {name}")),
        }
    };
    names.iter().filter_map(note).collect::<Vec<_>>().join("; ")
}

/// Returns whether a move or restore created the volume's current copy during the simulation.
fn is_new_copy(volume: &Volume, before: Option<&Volume>) -> bool {
    before.is_none_or(|before| before.generation != volume.generation)
        && volume.history.iter().any(|operation| operation.generation == volume.generation)
}

/// Returns whether the node of `new` already has a volume `name`.
fn has_data(before: &View, service: &Service, old: Option<&Task>, new: &Task, name: &str) -> bool {
    let inventory = before.get::<Node>(&new.node_id).map_or(&[][..], |node| &node.volumes);
    let old_spec = old.filter(|old| old.node_id == new.node_id).and_then(|old| old.spec.as_deref());
    let mut old_mounts = old_spec.into_iter().flat_map(claim::named_mounts);
    inventory.iter().any(|local| local.name == name)
        || old_mounts.any(|m| claim::volume_name(service, m, new.slot).as_deref() == Some(name))
}
