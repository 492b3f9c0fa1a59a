//! Node draining. Slots move to other nodes at the service's update parallelism, and the
//! replacement starts first if possible. Tasks that cannot run on another node are stopped, and
//! so are those with managed volumes if these stay on the node.

use swarm_api::time::UnixTime;
use swarm_api::{Service, Task, TaskState, UpdateConfig, UpdateOrder};

use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::bound_copy::{is_superseded, mounted_names};
use crate::slot::disruption::{self, Permission};
use crate::slot::new_task::{replace_task, retry_replacement};
use crate::slot::node_condition::NodeCondition;
use crate::slot::restart_policy::should_restart;
use crate::slot::serving::AvailabilityGuard;
use crate::slot::{Slot, is_prepared, may_overlap, self_terminated, tasks_by_slot, update_order};
use crate::volume::site::keeps_volumes;
use crate::volume::{host_directory, replace, replica};

/// Per-pass limits on moving a service's slots: the remaining parallelism and the tasks that must
/// keep serving. Computed on first use.
#[derive(Default)]
pub(crate) struct DrainBudget {
    remaining_moves: Option<usize>,
    availability: Option<AvailabilityGuard>,
}

impl DrainBudget {
    /// Reserves one slot move. Returns `false` if the parallelism is exhausted.
    fn try_take_move(&mut self, pass: &Pass<'_>, service: &Service) -> bool {
        let remaining =
            self.remaining_moves.get_or_insert_with(|| available_parallelism(pass, service));
        let fits = *remaining > 0;
        *remaining = remaining.saturating_sub(1);
        fits
    }

    /// Returns whether the slot's task can stop before its replacement is running.
    fn try_stop(&mut self, pass: &Pass<'_>, service: &Service, slot: &Slot) -> bool {
        let config = service.spec.as_ref().and_then(|s| s.update.as_ref());
        self.availability
            .get_or_insert_with(|| AvailabilityGuard::for_service(pass, service, config))
            .try_stop(slot)
    }
}

/// Returns the update parallelism minus the number of slots that are already moving.
fn available_parallelism(pass: &Pass<'_>, service: &Service) -> usize {
    let config = service.spec.as_ref().and_then(|s| s.update.as_ref());
    let parallelism = disruption::limit(config);
    if parallelism == usize::MAX || service.is_job() {
        return usize::MAX;
    }

    let moving =
        tasks_by_slot(pass, service.id()).into_values().filter(|tasks| is_moving(tasks)).count();
    parallelism.saturating_sub(moving)
}

/// Returns whether the slot's newest task is still starting. A crash-looping task is excluded,
/// because it would block the other slots indefinitely.
fn is_moving(tasks: &[&Task]) -> bool {
    let newest = tasks.iter().rev().find(|t| t.should_run() && !t.is_terminal());
    newest.is_some_and(|t| t.state() < TaskState::Running && t.consecutive_failures == 0)
}

/// Moves a slot off a draining node. `tasks` are all of the slot's tasks and `live` are the live
/// ones. The old task stops once the replacement is running or, if they cannot overlap, prepared.
///
/// A move takes several passes: one creates the replacement, and a later one stops the old task.
pub(crate) fn drain_slot(
    pass: &mut Pass<'_>,
    service: &Service,
    tasks: &[Task],
    live: &[&Task],
    budget: &mut DrainBudget,
    wakeup: &mut WakeupTime,
) {
    let (draining, on_other_nodes): (Vec<&Task>, Vec<&Task>) = live
        .iter()
        .partition(|task| NodeCondition::for_task(pass, task) == NodeCondition::Draining);
    let Some(&last_draining) = draining.last() else { return };
    if stays_with_volumes(pass, service, last_draining) && !service.is_job() && !service.is_global()
    {
        return stop_in_place(pass, service, &draining);
    }

    let has_replacement = !on_other_nodes.is_empty();
    // The task of a global service belongs to its node, and is never replaced on another one.
    let can_move = !has_replacement && !service.is_global();

    // A task that is waiting out a restart delay serves nothing, so it can be stopped at once. The
    // delay continues on another node.
    let start_at =
        last_draining.start_after.as_ref().map(UnixTime::from).filter(|time| *time > pass.now);
    let is_delayed = start_at.is_some() && last_draining.state() < TaskState::Running;
    if is_delayed && can_move {
        shut_down(pass, &draining);
        replace_task(pass, service, last_draining, TaskState::Ready, start_at);
        return;
    }

    let should_move = can_move && should_restart(last_draining, tasks);
    let is_replaced = on_other_nodes.iter().any(|task| task.state() == TaskState::Running);
    let is_replacement_prepared = on_other_nodes.iter().any(|task| is_prepared(pass, task));
    let is_never_replaced = !has_replacement && !should_move;

    // A job task starts from scratch on another node, so nothing is gained by keeping it running.
    if is_replaced || service.is_job() {
        shut_down(pass, &draining);
    } else if is_replacement_prepared || is_never_replaced {
        // This leaves the slot without a running task, so another slot must be serving.
        if budget.try_stop(pass, service, &Slot::for_task(last_draining)) {
            shut_down(pass, &draining);
        }
    }

    if should_move && budget.try_take_move(pass, service) {
        create_replacement(pass, service, last_draining, tasks, wakeup);
    }
}

/// Returns whether the task has data that remains on its node during the drain.
fn stays_with_volumes(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    (!task.volumes.is_empty() || host_directory::holding(pass, service, task).is_some())
        && pass.node_of(task).is_some_and(|node| keeps_volumes(pass, service, node))
        && !is_superseded(pass, task)
}

/// Stops the tasks of a slot if the disruption budget allows it. Their replacement is pending until
/// the node is active again.
fn stop_in_place(pass: &mut Pass<'_>, service: &Service, tasks: &[&Task]) {
    for task in tasks {
        // The other slots with data on this node must stop too, so they do not block this one.
        let has_data_here = |other: &Task| {
            let mut volumes = mounted_names(service, other).filter_map(|n| pass.volume_by_name(&n));
            volumes.any(|volume| volume.node_id == task.node_id)
        };

        if task.state() < TaskState::Running
            || disruption::request(pass, service, has_data_here) == Permission::Granted
        {
            replace::restart(pass, task, "node is drained, and keeps the task's volumes");
        }
    }
}

fn shut_down(pass: &mut Pass<'_>, tasks: &[&Task]) {
    for task in tasks {
        pass.raise_desired_state(task.id(), TaskState::Shutdown);
    }
}

/// Creates the replacement for `last`, one of the slot's `tasks`.
fn create_replacement(
    pass: &mut Pass<'_>,
    service: &Service,
    last: &Task,
    tasks: &[Task],
    wakeup: &mut WakeupTime,
) {
    let update: Option<&UpdateConfig> = service.spec.as_ref().and_then(|s| s.update.as_ref());
    let overlaps = update_order(service, update) == UpdateOrder::StartFirst || may_overlap(service);
    let overlaps = overlaps && !replica::has_data(pass, service, last);
    let desired = if overlaps { TaskState::Running } else { TaskState::Ready };

    // If an earlier replacement failed, the restart delay applies to the next attempt.
    let failed_replacement = tasks.iter().rfind(|task| {
        pass.creation_order(task) > pass.creation_order(last) && self_terminated(task)
    });
    match failed_replacement {
        Some(failed) => {
            retry_replacement(pass, service, failed, desired, wakeup);
        }
        None => {
            let start_after = None;
            replace_task(pass, service, last, desired, start_after);
        }
    }
}
