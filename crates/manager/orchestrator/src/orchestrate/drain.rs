//! Node draining. Slots move to other nodes at the service's update parallelism, and the replacement starts first if
//! possible. Tasks that cannot run on another node are stopped.

use swarm_api::time::to_nanos;
use swarm_api::{Service, Task, TaskState, UpdateConfig, UpdateOrder};

use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::new_task::{replace_task, retry_replacement};
use crate::slot::node_condition::NodeCondition;
use crate::slot::restart_policy::should_restart;
use crate::slot::serving::AvailabilityGuard;
use crate::slot::{Slot, is_prepared, may_overlap, self_terminated, tasks_by_slot, update_order};

/// Per-pass limits on moving a service's slots: the remaining parallelism and the tasks that must keep serving. Computed
/// on first use.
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
    let parallelism = match config.map_or(1, |u| u.parallelism) {
        0 => return usize::MAX,
        _ if service.is_job() => return usize::MAX,
        n => usize::try_from(n).unwrap_or(usize::MAX),
    };
    let moving =
        tasks_by_slot(pass, &service.id).into_values().filter(|tasks| is_moving(tasks)).count();
    parallelism.saturating_sub(moving)
}

/// Returns whether the slot's newest task is still starting. A crash-looping task is excluded, because it would block
/// the other slots indefinitely.
fn is_moving(tasks: &[&Task]) -> bool {
    let newest = tasks.iter().rev().find(|t| t.should_run() && !t.is_terminal());
    newest.is_some_and(|t| t.state() < TaskState::Running && t.consecutive_failures == 0)
}

/// Moves a slot off a draining node. `tasks` are all of the slot's tasks and `live` is the active subset. The old task
/// stops once the replacement is running or, if they cannot overlap, prepared.
pub(crate) fn drain_slot(
    pass: &mut Pass<'_>,
    service: &Service,
    (tasks, live): (&[Task], &[&Task]),
    budget: &mut DrainBudget,
    wakeup: &mut WakeupTime,
) {
    let is_draining = |t: &&&Task| NodeCondition::for_task(pass, t) == NodeCondition::Draining;
    let draining: Vec<Task> = live.iter().filter(is_draining).map(|t| Task::clone(t)).collect();
    let Some(last_draining) = draining.last() else { return };
    let on_other_nodes: Vec<&&Task> = live.iter().filter(|t| !is_draining(t)).collect();
    let start_at = last_draining.start_after.as_ref().map(to_nanos).filter(|time| *time > pass.now);
    let is_delayed = start_at.is_some() && last_draining.state() < TaskState::Running;
    if is_delayed && on_other_nodes.is_empty() && !service.is_global() {
        // The task is waiting out a restart delay, which can continue on another node.
        draining.iter().for_each(|t| pass.raise_desired_state(&t.id, TaskState::Shutdown));
        return replace_task(pass, service, last_draining, TaskState::Ready, start_at);
    }
    let should_move =
        on_other_nodes.is_empty() && !service.is_global() && should_restart(last_draining, tasks);
    let is_replaced = on_other_nodes.iter().any(|t| t.state() == TaskState::Running);
    // A job task restarts from scratch on another node, so there is no benefit in keeping the old task running.
    let should_stop = (on_other_nodes.is_empty() && !should_move) || service.is_job();
    let is_replacement_prepared = on_other_nodes.iter().any(|t| is_prepared(pass, t));
    // The last task that serves requests stops only after another task is serving.
    let can_stop = |budget: &mut DrainBudget| {
        is_replaced
            || service.is_job()
            || budget.try_stop(pass, service, &Slot::for_task(last_draining))
    };
    if (is_replaced || should_stop || is_replacement_prepared) && can_stop(budget) {
        draining.iter().for_each(|t| pass.raise_desired_state(&t.id, TaskState::Shutdown));
    }
    if should_move && budget.try_take_move(pass, service) {
        create_replacement(pass, service, (last_draining, tasks), wakeup);
    }
}

/// Creates the replacement for `last`, one of the slot's `tasks`.
fn create_replacement(
    pass: &mut Pass<'_>,
    service: &Service,
    (last, tasks): (&Task, &[Task]),
    wakeup: &mut WakeupTime,
) {
    let update: Option<&UpdateConfig> = service.spec.as_ref().and_then(|s| s.update.as_ref());
    let overlaps = update_order(service, update) == UpdateOrder::StartFirst || may_overlap(service);
    let desired = if overlaps { TaskState::Running } else { TaskState::Ready };
    let is_newer = |t: &&Task| pass.creation_order(t) > pass.creation_order(last);
    match tasks.iter().rfind(|t| is_newer(t) && self_terminated(t)) {
        Some(failed) => retry_replacement(pass, service, failed, desired, wakeup),
        None => replace_task(pass, service, last, desired, None),
    }
}
