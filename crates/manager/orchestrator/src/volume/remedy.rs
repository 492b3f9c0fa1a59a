//! The commands that give the tasks of an unavailable volume other data. They must work as printed,
//! and must not discard writes without saying so.

use swarm_api::object::Stored;
use swarm_api::{TaskState, Volume};
use swarm_raft_store::View;

/// Returns whether a task on a node that is down was using the volume. The node may have lost only
/// its daemon or its connection, and the task then still accepts writes, whatever the managers
/// have asked of it since. A singleton ends with its lease.
pub fn may_still_serve(view: &View, volume: &Volume) -> bool {
    let Some(node) = view.owner_of(volume).filter(|node| node.is_down()) else { return false };
    view.tasks_by_node(node.id()).any(|task| {
        task.state() == TaskState::Running
            && task.spec.as_deref().is_some_and(|spec| !spec.singleton)
            && task.volumes.iter().any(|binding| binding.volume_id == volume.id)
    })
}

/// Returns whether the cluster knows of a backup of the volume.
pub fn has_backup(volume: &Volume) -> bool {
    volume.backup.as_ref().is_some_and(|status| status.last.is_some())
}

/// Describes how to continue without the current copy.
pub fn replace_data(view: &View, volume: &Volume) -> String {
    let name = volume.name();
    let (condition, flag) = if may_still_serve(view, volume) {
        ("make sure that the host is turned off and ", " --node-is-off")
    } else {
        ("", "")
    };

    let abandon = format!("'swarmctl volume abandon{flag} {name}'");
    if has_backup(volume) {
        format!("{condition}run 'swarmctl volume restore{flag} {name}' or {abandon}")
    } else {
        format!("{condition}run {abandon} to start empty, because no backup is known")
    }
}
