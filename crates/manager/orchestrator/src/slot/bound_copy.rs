//! The copies of managed volumes that a task uses. The terms are defined in [`crate::volume`].

use swarm_api::id::Id;
use swarm_api::{Node, Service, Task, Volume, VolumeOperation};
use swarm_spec::volume::claim;

use crate::pass::Pass;

/// Returns the move or restore in progress, if any.
pub(crate) fn replacing_operation(volume: &Volume) -> Option<&VolumeOperation> {
    volume.operation.as_ref().filter(|operation| operation.kind().creates_generation())
}

/// Returns the node of the copy that new tasks use: the staged copy if there is one, otherwise the
/// current copy. Returns `None` if there is neither.
pub(crate) fn next_node(volume: &Volume) -> Option<&Id<Node>> {
    match replacing_operation(volume) {
        Some(operation) => Some(operation.node_id()),
        None => volume.node_id(),
    }
}

/// Returns the generation of the copy on the [`next_node`].
pub(crate) fn next_generation(volume: &Volume) -> u64 {
    match replacing_operation(volume) {
        Some(operation) => operation.generation,
        None => volume.generation,
    }
}

/// Returns the generation of the volume to which the task is bound.
pub(crate) fn bound_generation(task: &Task, volume: &Volume) -> Option<u64> {
    task.volumes.iter().find(|binding| binding.volume_id == volume.id).map(|b| b.generation)
}

/// Returns whether the task is bound to the current copy of the volume.
pub(crate) fn uses_current_copy(task: &Task, volume: &Volume) -> bool {
    task.node_id == volume.node_id && bound_generation(task, volume) == Some(volume.generation)
}

/// Returns whether the task is bound to the copy that the volume's move or restore creates.
pub(crate) fn uses_staged_copy(task: &Task, volume: &Volume) -> bool {
    replacing_operation(volume)
        .is_some_and(|op| bound_generation(task, volume) == Some(op.generation))
}

/// Returns the existing volumes to which the task is bound.
pub(crate) fn bound_volumes<'d>(
    pass: &'d Pass<'_>,
    task: &'d Task,
) -> impl Iterator<Item = &'d Volume> {
    task.volumes.iter().filter_map(|binding| pass.volume(binding.volume_id()))
}

/// Returns whether the task cannot start until a move or restore is committed.
pub(crate) fn awaits_commit(pass: &Pass<'_>, task: &Task) -> bool {
    bound_volumes(pass, task).any(|volume| uses_staged_copy(task, volume))
}

/// Returns whether a move or restore in progress will stop the task.
pub(crate) fn is_superseded(pass: &Pass<'_>, task: &Task) -> bool {
    bound_volumes(pass, task)
        .any(|v| replacing_operation(v).is_some() && uses_current_copy(task, v))
}

/// Returns the names of the task's named volumes, whether or not it is bound to them, and of the
/// anonymous volumes to which it is bound.
pub(crate) fn mounted_names<'t>(
    service: &'t Service,
    task: &'t Task,
) -> impl Iterator<Item = String> {
    let mounts = task.spec.as_deref().into_iter().flat_map(claim::named_mounts);
    let named = mounts.filter_map(|mount| claim::volume_name(service, mount, task.slot));
    let anonymous = task.volumes.iter().filter(|binding| binding.anonymous.is_some());
    named.chain(anonymous.map(|binding| binding.name.clone()))
}

/// Returns whether the task should run and has not terminated.
pub(crate) fn is_live(task: &Task) -> bool {
    task.should_run() && !task.is_terminal()
}
