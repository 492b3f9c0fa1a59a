//! Managed volumes. See ADR 55.

use swarm_api::object::Stored;
use swarm_api::{Node, Volume, VolumeCondition, VolumeOperationKind, VolumePhase};
use swarm_raft_store::View;

/// Returns the reason that no task can use the volume, with the user's options, or `None` if the volume is available.
pub(crate) fn unavailable_reason(view: &View, volume: &Volume) -> Option<String> {
    let name = volume.name();
    let options =
        format!("run 'swarmctl volume restore {name}' or 'swarmctl volume abandon {name}'");
    if volume.node_id.is_empty() {
        // A volume that exists only as the destination of a restore must not be replaced by an empty one.
        let restore =
            volume.history.iter().rfind(|op| op.kind() == VolumeOperationKind::Restore)?;
        let is_unrestored =
            restore.phase() != VolumePhase::Succeeded && restore.generation > volume.generation;
        return is_unrestored.then(|| {
            format!("volume {name} has no data because its restore did not complete: {options}")
        });
    }
    let host = owner_hostname(view, volume);
    match view.get::<Node>(&volume.node_id) {
        None => Some(format!("volume {name} is on node {host}, which was removed: {options}")),
        Some(_) if volume.condition() == VolumeCondition::Missing => {
            Some(format!("volume {name} is missing from node {host}: {options}"))
        }
        Some(node) if node.is_down() => Some(format!(
            "volume {name} is on node {host}, which is down: wait for the node, or {options}"
        )),
        Some(_) => None,
    }
}

/// Returns the hostname of the node with the current copy, even if the node was removed.
pub(crate) fn owner_hostname<'a>(view: &'a View, volume: &'a Volume) -> &'a str {
    match view.get::<Node>(&volume.node_id) {
        Some(node) => node.hostname(),
        None if volume.hostname.is_empty() => &volume.node_id,
        None => &volume.hostname,
    }
}
