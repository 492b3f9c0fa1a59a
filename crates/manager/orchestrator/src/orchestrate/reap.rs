//! Task reaper. Deletes task history beyond the retention limit, and stopped tasks that are marked
//! for removal.

use std::collections::BTreeSet;

use swarm_api::id::{Id, IdBuf};
use swarm_api::service::defaults;
use swarm_api::{FailureAction, RestartPolicy, Service, Task, TaskState, UpdateState};

use crate::pass::Pass;
use crate::slot::restart_policy::attempts_in_window;
use crate::slot::tasks_by_slot;
use crate::volume::anonymous::awaits_adoption;

/// Hard limit on the recent tasks of a slot, and on its restart attempts, that are retained.
const MAX_HISTORY: usize = 100;
/// Additional tasks retained per slot during an update, for counting failures.
const UPDATE_EXTRA_HISTORY: usize = 16;

/// Shuts down tasks that were stopped before being assigned to a node.
pub(crate) fn shut_down_unassigned(pass: &mut Pass<'_>, service_id: &Id<Service>) {
    let ids: Vec<IdBuf<Task>> = pass
        .tasks_of_service(service_id)
        .filter(|task| !task.should_run() && task.state() < TaskState::Assigned)
        .map(|task| task.id().to_owned())
        .collect();
    for id in ids {
        pass.set_observed_state(
            &id,
            TaskState::Shutdown,
            "shut down before it was assigned to a node",
        );
    }
}

/// Deletes the service's tasks that are marked for removal and have stopped.
pub(crate) fn reap_removed_tasks(pass: &mut Pass<'_>, service_id: &Id<Service>) {
    let to_delete: Vec<IdBuf<Task>> = pass
        .tasks_of_service(service_id)
        .filter(|task| task.desired_state() >= TaskState::Remove && task.is_terminal())
        .filter(|task| !awaits_adoption(pass, task))
        .map(|task| task.id().to_owned())
        .collect();

    for id in &to_delete {
        pass.remove_task(id);
    }
}

/// Deletes the oldest terminated tasks of each slot that has more tasks than the history limit.
pub(crate) fn reap_history(pass: &mut Pass<'_>, service: &Service) {
    let limit = history_limit(pass, service);

    let mut to_delete: Vec<IdBuf<Task>> = Vec::new();
    for mut tasks in tasks_by_slot(pass, service.id()).into_values() {
        tasks.retain(|task| task.desired_state() < TaskState::Remove);
        let excess = tasks.len().saturating_sub(limit);
        let mut attempts = counted_attempts(&tasks);
        attempts.extend(last_rejections(&tasks));

        let terminated = tasks.iter().filter(|task| task.is_terminal() && !task.should_run());
        for task in terminated.take(excess) {
            if !attempts.contains(&task.id()) && !awaits_adoption(pass, task) {
                to_delete.push(task.id().to_owned());
            }
        }
    }

    for id in &to_delete {
        pass.remove_task(id);
    }
}

/// Returns the attempts that can decide whether the last of a slot's `tasks` is restarted. Tasks
/// that ended in a reboot or a drain must not displace them.
fn counted_attempts<'a>(tasks: &'a [&Task]) -> Vec<&'a Id<Task>> {
    let attempts = tasks.last().and_then(|newest| attempts_in_window(newest, tasks));
    let newest_first = attempts.unwrap_or_default().into_iter().rev();
    newest_first.take(MAX_HISTORY - 1).map(Task::id).collect()
}

/// Returns the last rejection by each node, while the last of a slot's `tasks` is looking for a node
/// that accepts it. The scheduler would otherwise forget which nodes it has tried.
fn last_rejections<'a>(tasks: &'a [&Task]) -> Vec<&'a Id<Task>> {
    let Some(newest) = tasks.last().filter(|task| task.running_since.is_none()) else {
        return Vec::new();
    };

    let mut node_ids = BTreeSet::new();
    let mut ids = Vec::new();
    for task in tasks.iter().rev().filter(|task| task.spec_version == newest.spec_version) {
        if task.was_rejected_by_node() && ids.len() < MAX_HISTORY && node_ids.insert(&task.node_id)
        {
            ids.push(task.id());
        }
    }
    ids
}

/// Returns the number of tasks to retain per slot. Restart attempts within a window are counted
/// from the history, so `max_attempts` overrides the cluster's limit.
fn history_limit(pass: &Pass<'_>, service: &Service) -> usize {
    let spec = pass.view.cluster().and_then(|c| c.spec.as_ref());
    let history = spec.map_or(defaults::TASK_HISTORY, |s| s.task_history_limit);
    // A negative limit retains all tasks, up to `MAX_HISTORY`.
    let history = usize::try_from(history).unwrap_or(MAX_HISTORY);

    let restart: RestartPolicy = service.task_spec().and_then(|t| t.restart).unwrap_or_default();
    let base = match usize::try_from(restart.max_attempts).unwrap_or(usize::MAX) {
        0 => history,
        attempts => attempts.saturating_add(1),
    };

    // An update that pauses or rolls back on failures counts them from the history as well.
    let update = service.spec.as_ref().and_then(|s| s.update.as_ref());
    let tracks_failures = match service.update_state() {
        UpdateState::Updating => {
            update.is_none_or(|u| u.failure_action() != FailureAction::FailureContinue)
        }
        UpdateState::RollbackStarted => true,
        _ => false,
    };

    let base = base.min(MAX_HISTORY);
    if tracks_failures { base + UPDATE_EXTRA_HISTORY } else { base }
}
