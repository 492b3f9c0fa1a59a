//! Stopping and replacing tasks on behalf of a volume. The tasks have not failed, so their restart
//! policy does not apply.

use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Task, TaskState, Volume};

use super::site::restart_node;
use crate::pass::Pass;
use crate::slot::bound_copy::{
    bound_generation, bound_volumes, is_live, mounted_names, uses_current_copy, uses_staged_copy,
};
use crate::slot::new_task::replace_task;
use crate::slot::restart_policy::should_restart;
use crate::slot::{exited_unexpectedly, siblings};

/// Returns the tasks that may have the volume's current copy mounted, bound or not, oldest first.
pub(super) fn current_users(pass: &Pass<'_>, volume: &Volume) -> Vec<Task> {
    let Some(node_id) = volume.node_id() else { return Vec::new() };

    let assigned = pass.tasks_of_node(node_id).filter(|task| task.occupies_node());
    oldest_first(pass, assigned.filter(|task| mounts_current_copy(pass, task, volume)))
}

/// Returns whether a task on the volume's node mounts the current copy. A task that is not bound
/// mounts whichever copy has the volume's name.
fn mounts_current_copy(pass: &Pass<'_>, task: &Task, volume: &Volume) -> bool {
    if let Some(generation) = bound_generation(task, volume) {
        return generation == volume.generation;
    }

    let Some(service) = pass.service(task.service_id()) else { return false };
    mounted_names(service, task).any(|name| name == volume.name())
}

fn oldest_first<'t>(pass: &Pass<'_>, tasks: impl Iterator<Item = &'t Task>) -> Vec<Task> {
    let mut tasks: Vec<Task> = tasks.cloned().collect();
    tasks.sort_by_key(|task| pass.creation_order(task));
    tasks
}

/// Shuts down the task, and replaces it unless its slot has another live task.
pub(crate) fn restart(pass: &mut Pass<'_>, task: &Task, reason: &str) {
    let template = task;
    restart_from(pass, task, template, reason);
}

/// Like [`restart`], but the replacement has the spec of `template`.
fn restart_from(pass: &mut Pass<'_>, task: &Task, template: &Task, reason: &str) {
    if !pass.task(task.id()).is_some_and(is_live) {
        return;
    }

    pass.edit_task(task.id(), |task| reason.clone_into(&mut task.eviction_reason));
    pass.raise_desired_state(task.id(), TaskState::Shutdown);
    pass.volumes.stopped_task_ids.insert(task.id().to_owned());

    if !siblings(pass, task).any(is_live) {
        create_replacement(pass, template);
    }
}

fn create_replacement(pass: &mut Pass<'_>, old: &Task) {
    let Some(service) = pass.service(old.service_id()).cloned() else { return };
    // A restart delay that has not elapsed still applies.
    let start_after = old.start_after.as_ref().map(UnixTime::from).filter(|time| *time > pass.now);
    replace_task(pass, &service, old, TaskState::Ready, start_after);
}

/// Returns the live task that will take over the slot of `task` when the volume's move or restore
/// is committed.
pub(super) fn successor<'d>(
    pass: &'d Pass<'_>,
    task: &'d Task,
    volume: &Volume,
) -> Option<&'d Task> {
    siblings(pass, task).find(|other| is_live(other) && !uses_current_copy(other, volume))
}

/// Creates a successor for each slot that uses the current copy of a volume that is being moved or
/// restored. A job task is replaced only when it is stopped, because it would run twice if it
/// completed in the meantime.
pub(super) fn create_successors(pass: &mut Pass<'_>, volume: &Volume) {
    let users = pass
        .tasks_of_volume(volume.id())
        .filter(|task| is_live(task) && uses_current_copy(task, volume));

    // If a slot has two tasks, as during an update, the successor gets the spec of the newer one.
    for task in oldest_first(pass, users).iter().rev() {
        let is_job = pass.service(task.service_id()).is_some_and(|service| service.is_job());
        if !is_job && successor(pass, task, volume).is_none() {
            create_replacement(pass, task);
        }
    }
}

/// Lets the restart policy handle tasks that exit while their volume is being moved or restored.
///
/// Such a slot has two tasks: one runs on the current copy, and its successor waits for the new
/// one. If the running task crashes, the slot would stay down until the data has been copied, and
/// would then run again even if its restart policy forbids it. Removing the successor avoids both.
pub(super) fn remove_successors_of_exited_tasks(pass: &mut Pass<'_>, volume: &Volume) {
    let mut removed_ids: Vec<IdBuf<Task>> = Vec::new();

    for task in pass.tasks_of_volume(volume.id()) {
        let has_exited =
            task.should_run() && exited_unexpectedly(task) && uses_current_copy(task, volume);
        if !has_exited {
            continue;
        }

        // A live task with another spec belongs to an update, which proceeds regardless of the
        // restart policy.
        let others: Vec<&Task> = siblings(pass, task).collect();
        let live: Vec<&Task> = others.iter().copied().filter(|other| is_live(other)).collect();
        let has_only_successors = live.iter().all(|other| {
            other.spec_version == task.spec_version && !uses_current_copy(other, volume)
        });
        if !has_only_successors {
            continue;
        }

        // If the slot cannot restart on the current copy, for example because that node is
        // draining, the successor is its only way to run again.
        let volumes: Vec<&Volume> = bound_volumes(pass, task).collect();
        let can_restart_in_place =
            live.iter().all(|successor| restart_node(pass, successor, &volumes).is_some());
        if should_restart(task, &others) && !can_restart_in_place {
            continue;
        }

        removed_ids.extend(live.iter().map(|successor| successor.id().to_owned()));
    }

    // The successors are removed, because a task that is only shut down stays in the history and
    // would count as the slot's last run.
    for id in &removed_ids {
        pass.raise_desired_state(id, TaskState::Remove);
    }
}

/// Replaces the tasks that are bound to a copy that is neither current nor being created, because
/// the volume was abandoned or an operation ended without a commit. A conflict also stops the tasks
/// on the current copy, whose writes would be lost if the user chooses the other one.
pub(super) fn replace_stale_tasks(pass: &mut Pass<'_>, volume_id: &Id<Volume>) {
    let volume = pass.volume(volume_id);
    let stale = pass.tasks_of_volume(volume_id).filter(|task| {
        let has_copy = volume.is_some_and(|volume| {
            let is_usable = uses_current_copy(task, volume) && volume.conflicts.is_empty();
            is_usable || uses_staged_copy(task, volume)
        });
        is_live(task) && !has_copy
    });

    for task in oldest_first(pass, stale) {
        let reason = stale_reason(pass.volume(volume_id), &task);
        let template = interrupted_task(pass, &task).unwrap_or(&task).clone();
        restart_from(pass, &task, &template, &reason);
    }
}

fn stale_reason(volume: Option<&Volume>, task: &Task) -> String {
    let Some(volume) = volume else { return "the task's volume was removed".to_owned() };
    let name = volume.name();
    let generation = bound_generation(task, volume);
    if !volume.conflicts.is_empty() {
        return format!("volume {name} has conflicting copies");
    }

    let origin = volume.history.iter().rfind(|op| Some(op.generation) == generation);
    match origin.filter(|operation| !operation.error.is_empty()) {
        // Every role reads this reason, and the error can have the output of the command.
        Some(op) if !op.restore_command.is_empty() => {
            format!("the restore of volume {name} failed: see 'swarmctl volume inspect {name}'")
        }
        Some(op) => format!("the {} of volume {name} ended: {}", op.kind().noun(), op.error),
        None => format!("the task's copy of volume {name} is no longer current"),
    }
}

/// Returns the task that was stopped for the operation that `successor` waited for.
///
/// If a new constraint caused a move and the move fails, the spec of the successor excludes the
/// node that still has the data. The slot must then restart with the spec of the stopped task.
fn interrupted_task<'d>(pass: &'d Pass<'_>, successor: &'d Task) -> Option<&'d Task> {
    let on_current_copies = siblings(pass, successor).filter(|task| {
        !task.volumes.is_empty() && bound_volumes(pass, task).all(|v| uses_current_copy(task, v))
    });
    let latest = on_current_copies.max_by_key(|task| pass.creation_order(task))?;

    let was_stopped = !latest.eviction_reason.is_empty();
    if was_stopped { Some(latest) } else { None }
}
