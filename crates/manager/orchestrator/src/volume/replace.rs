//! Stopping and replacing tasks on behalf of a volume. The tasks have not failed, so their restart policy does not apply.

use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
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
    if volume.node_id.is_empty() {
        return Vec::new();
    }
    let is_user = |task: &&Task| match bound_generation(task, volume) {
        Some(generation) => generation == volume.generation,
        None => pass
            .service(&task.service_id)
            .is_some_and(|service| mounted_names(service, task).any(|name| name == volume.name())),
    };
    let assigned = pass.tasks_of_node(&volume.node_id).filter(|task| task.occupies_node());
    oldest_first(pass, assigned.filter(is_user))
}

fn oldest_first<'t>(pass: &Pass<'_>, tasks: impl Iterator<Item = &'t Task>) -> Vec<Task> {
    let mut tasks: Vec<Task> = tasks.cloned().collect();
    tasks.sort_by_key(|task| pass.creation_order(task));
    tasks
}

/// Shuts down the task, and replaces it unless its slot has another live task.
pub(super) fn restart(pass: &mut Pass<'_>, task: &Task, reason: &str) {
    restart_from(pass, task, task, reason);
}

/// Like [`restart`], but the replacement has the spec of `template`.
fn restart_from(pass: &mut Pass<'_>, task: &Task, template: &Task, reason: &str) {
    if !pass.task(&task.id).is_some_and(is_live) {
        return;
    }
    pass.edit_task(&task.id, |task| reason.clone_into(&mut task.eviction_reason));
    pass.raise_desired_state(&task.id, TaskState::Shutdown);
    pass.volumes.stopped_task_ids.insert(task.id.clone());
    if !siblings(pass, task).any(is_live) {
        create_replacement(pass, template);
    }
}

fn create_replacement(pass: &mut Pass<'_>, old: &Task) {
    let Some(service) = pass.service(&old.service_id).cloned() else { return };
    // A restart delay that has not elapsed still applies.
    let start_after = old.start_after.as_ref().map(to_nanos).filter(|time| *time > pass.now);
    replace_task(pass, &service, old, TaskState::Ready, start_after);
}

/// Returns the live task that will take over the slot of `task` when the volume's move or restore is committed.
pub(super) fn successor<'d>(
    pass: &'d Pass<'_>,
    task: &'d Task,
    volume: &Volume,
) -> Option<&'d Task> {
    siblings(pass, task).find(|other| is_live(other) && !uses_current_copy(other, volume))
}

/// Creates a successor for each slot that uses the current copy of a volume that is being moved or restored. A job task
/// is replaced only when it is stopped, because it would run twice if it completed in the meantime.
pub(super) fn create_successors(pass: &mut Pass<'_>, volume: &Volume) {
    let is_job = |task: &Task| pass.service(&task.service_id).is_some_and(|s| s.is_job());
    let tasks = pass.tasks_of_volume(&volume.id);
    let tasks = tasks.filter(|t| is_live(t) && uses_current_copy(t, volume) && !is_job(t));
    let tasks = oldest_first(pass, tasks);
    for task in tasks.iter().rev() {
        if successor(pass, task, volume).is_none() {
            create_replacement(pass, task);
        }
    }
}

/// Removes the successors of tasks that have exited on the current copy, so that the restart policy applies to their slots.
/// A successor is kept if the task should restart but cannot do so on the current copy.
pub(super) fn remove_successors_of_exited_tasks(pass: &mut Pass<'_>, volume: &Volume) {
    let has_exited =
        |t: &&Task| t.should_run() && exited_unexpectedly(t) && uses_current_copy(t, volume);
    let mut ids: Vec<String> = Vec::new();
    for task in pass.tasks_of_volume(&volume.id).filter(has_exited) {
        let others: Vec<&Task> = siblings(pass, task).collect();
        let live = || others.iter().copied().filter(|other| is_live(other));
        // A task with another spec belongs to an update, which does not depend on the restart policy.
        let is_successor =
            |t: &Task| t.spec_version == task.spec_version && !uses_current_copy(t, volume);
        let volumes: Vec<&Volume> = bound_volumes(pass, task).collect();
        let can_restart = |t: &Task| restart_node(pass, t, &volumes).is_some();
        if live().all(is_successor) && (!should_restart(task, &others) || live().all(can_restart)) {
            ids.extend(live().map(|successor| successor.id.clone()));
        }
    }
    // A task that is only shut down would remain in the history, and be taken for the slot's last run.
    ids.iter().for_each(|id| pass.raise_desired_state(id, TaskState::Remove));
}

/// Replaces the tasks that are bound to a copy that is neither current nor being created, because the volume was abandoned
/// or an operation ended without a commit.
pub(super) fn replace_stale_tasks(pass: &mut Pass<'_>, volume_id: &str) {
    let volume = pass.volume(volume_id);
    let is_valid = |task: &Task| {
        volume.is_some_and(|v| uses_current_copy(task, v) || uses_staged_copy(task, v))
    };
    let stale = pass.tasks_of_volume(volume_id).filter(|task| is_live(task) && !is_valid(task));
    for task in oldest_first(pass, stale) {
        let reason = stale_reason(pass.volume(volume_id), &task);
        let template = interrupted_task(pass, &task).unwrap_or(&task).clone();
        restart_from(pass, &task, &template, &reason);
    }
}

fn stale_reason(volume: Option<&Volume>, task: &Task) -> String {
    let Some(volume) = volume else { return "the task's volume was removed".to_owned() };
    let (name, generation) = (volume.name(), bound_generation(task, volume));
    let origin = volume.history.iter().rfind(|op| Some(op.generation) == generation);
    match origin.filter(|operation| !operation.error.is_empty()) {
        Some(op) => format!("the {} of volume {name} ended: {}", op.kind().noun(), op.error),
        None => format!("the task's copy of volume {name} is no longer current"),
    }
}

/// Returns the task that was stopped for the operation that `successor` waited for. Unlike the spec of the successor, its
/// spec is known to allow the node with the current copy.
fn interrupted_task<'d>(pass: &'d Pass<'_>, successor: &'d Task) -> Option<&'d Task> {
    let is_on_current_copies = |task: &&Task| {
        !task.volumes.is_empty() && bound_volumes(pass, task).all(|v| uses_current_copy(task, v))
    };
    let earlier = siblings(pass, successor).filter(is_on_current_copies);
    earlier.max_by_key(|task| pass.creation_order(task)).filter(|t| !t.eviction_reason.is_empty())
}
