//! Task reaper. Deletes task history beyond the retention limit, and stopped tasks that are marked
//! for removal.

use swarm_api::id::{Id, IdBuf};
use swarm_api::{FailureAction, RestartPolicy, Service, Task, TaskState, UpdateState, defaults};

use crate::pass::Pass;
use crate::slot::tasks_by_slot;

/// Hard limit on retained tasks per slot, regardless of the cluster settings and restart policy.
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

/// Deletes the service's removed tasks and excess history. `service` is `None` if the service was
/// deleted.
pub(crate) fn reap_tasks(pass: &mut Pass<'_>, service_id: &Id<Service>, service: Option<&Service>) {
    let mut to_delete: Vec<IdBuf<Task>> = pass
        .tasks_of_service(service_id)
        .filter(|task| task.desired_state() >= TaskState::Remove && task.is_terminal())
        .map(|task| task.id().to_owned())
        .collect();

    if let Some(service) = service {
        let limit = history_limit(pass, service);
        for tasks in tasks_by_slot(pass, service_id).values() {
            let retained = tasks.iter().filter(|t| t.desired_state() < TaskState::Remove);
            let retained: Vec<&Task> = retained.copied().collect();
            let excess = retained.len().saturating_sub(limit);
            let terminated = retained.into_iter().filter(|t| t.is_terminal() && !t.should_run());
            to_delete.extend(terminated.take(excess).map(|t| t.id().to_owned()));
        }
    }

    for id in &to_delete {
        pass.remove_task(id);
    }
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
