//! Reads from the result of a simulation which data a task has found on its node.

use std::collections::BTreeSet;

use swarm_api::container::mount;
use swarm_api::{Service, Task, Volume, VolumeOperationKind};
use swarm_raft_store::View;
use swarm_spec::volume::claim;

use crate::volume::locate::{State, used_unmanaged};
use crate::volume::owner_hostname;

/// The origin of the data in a volume of a new task. Nodes are given by their hostnames.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Arrival {
    Moved {
        size_bytes: u64,
        from: String,
        to: String,
    },
    /// The standby copy has become current.
    FailedOver {
        to: String,
    },
    /// An unmanaged volume was adopted on another node, and then moved.
    Adopted {
        to: String,
    },
    Empty,
}

/// Returns the names of the local volumes of `new` whose data was not on its node in the state
/// `before`. `old` is the task that `new` replaces.
pub fn arrivals(
    before: &View,
    after: &View,
    old: Option<&Task>,
    new: &Task,
) -> Vec<(String, Arrival)> {
    let service = after.get::<Service>(new.service_id()).filter(|_| new.node_id().is_some());
    let Some((service, spec)) = service.zip(new.spec.as_deref()) else { return Vec::new() };

    let local = claim::named_mounts(spec).filter(|mount| {
        mount::is_local_driver(&mount.volume_driver) && mount.volume_driver_opts.is_empty()
    });
    let names: BTreeSet<String> =
        local.filter_map(|mount| claim::volume_name(service, mount, new.slot)).collect();

    let mut arrivals = Vec::new();
    for name in names {
        let binding = new.volumes.iter().find(|binding| binding.name == name);
        let volume = binding.and_then(|binding| after.get::<Volume>(binding.volume_id()));
        let old_volume = binding.and_then(|binding| before.get::<Volume>(binding.volume_id()));

        // The volume of the previous task counts even if its node has not reported it.
        let was_on_node = before.local_volumes(&name).iter().any(|(n, _)| n.id == new.node_id)
            || old.is_some_and(|t| t.node_id == new.node_id && used_unmanaged(service, t, &name));

        let arrival = match (old_volume.filter(|old| old.node_id().is_some()), volume) {
            (Some(old), Some(volume)) => relocation(before, after, old, volume),
            (_, Some(volume)) if was_copied(old_volume, volume) => {
                Some(Arrival::Adopted { to: volume.hostname.clone() })
            }
            _ => (!was_on_node).then_some(Arrival::Empty),
        };
        arrivals.extend(arrival.map(|arrival| (name, arrival)));
    }
    arrivals
}

fn relocation(before: &View, after: &View, old: &Volume, new: &Volume) -> Option<Arrival> {
    if old.node_id == new.node_id {
        return None;
    }

    let to = owner_hostname(after, new).to_owned();
    if new.history.last().is_some_and(|last| last.kind() == VolumeOperationKind::Failover) {
        return Some(Arrival::FailedOver { to });
    }
    let from = owner_hostname(before, old).to_owned();
    Some(Arrival::Moved { size_bytes: old.size_bytes, from, to })
}

/// Returns whether an operation of the simulation has created the volume's current copy.
fn was_copied(old: Option<&Volume>, new: &Volume) -> bool {
    old.is_none_or(|old| old.generation != new.generation)
        && new.history.iter().any(|operation| operation.generation == new.generation)
}
