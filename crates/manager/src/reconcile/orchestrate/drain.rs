//! Node draining. Slots move to other nodes at the service's update parallelism, and the replacement starts first if
//! possible. Tasks that cannot run on another node are stopped.

use swarm_api::time::to_nanos;
use swarm_api::{Service, Task, TaskState, UpdateConfig, UpdateOrder};

use crate::reconcile::pass::Pass;
use crate::reconcile::pass::wake::Wake;
use crate::reconcile::slot::new_task::{replace, retry};
use crate::reconcile::slot::node_condition::NodeCondition;
use crate::reconcile::slot::restart_policy::should_restart;
use crate::reconcile::slot::serving::AvailabilityGuard;
use crate::reconcile::slot::{
    Slot, is_prepared, may_overlap, self_terminated, slots, update_order,
};

/// Per-pass limits on moving a service's slots: the remaining parallelism and the tasks that must keep serving. Computed
/// on first use.
#[derive(Default)]
pub(crate) struct DrainBudget {
    remaining: Option<usize>,
    availability: Option<AvailabilityGuard>,
}

impl DrainBudget {
    fn take(&mut self, pass: &Pass<'_>, service: &Service) -> bool {
        let remaining = self.remaining.get_or_insert_with(|| available_parallelism(pass, service));
        let fits = *remaining > 0;
        *remaining = remaining.saturating_sub(1);
        fits
    }

    /// Returns whether the slot's task can stop before its replacement is running.
    fn release(&mut self, pass: &Pass<'_>, service: &Service, slot: &Slot) -> bool {
        let config = service.spec.as_ref().and_then(|s| s.update.as_ref());
        self.availability
            .get_or_insert_with(|| AvailabilityGuard::for_service(pass, service, config))
            .release(slot)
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
    let moving = slots(pass, &service.id).into_values().filter(|tasks| is_moving(tasks)).count();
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
    wake: &mut Wake,
) {
    let is_draining = |t: &&&Task| NodeCondition::for_task(pass, t) == NodeCondition::Draining;
    let draining: Vec<Task> = live.iter().filter(is_draining).map(|t| Task::clone(t)).collect();
    let Some(last) = draining.last() else { return };
    let remaining: Vec<&&Task> = live.iter().filter(|t| !is_draining(t)).collect();
    let due = last.start_after.as_ref().map(to_nanos).filter(|time| *time > pass.now);
    let is_delayed = due.is_some() && last.state() < TaskState::Running;
    if is_delayed && remaining.is_empty() && !service.is_global() {
        // The task is waiting out a restart delay, which can continue on another node.
        draining.iter().for_each(|t| pass.raise_desired_state(&t.id, TaskState::Shutdown));
        return replace(pass, service, last, TaskState::Ready, due);
    }
    let should_move = remaining.is_empty() && !service.is_global() && should_restart(last, tasks);
    let is_replaced = remaining.iter().any(|t| t.state() == TaskState::Running);
    // A job task restarts from scratch on another node, so there is no benefit in keeping it running.
    let should_stop = (remaining.is_empty() && !should_move) || service.is_job();
    let prepared = remaining.iter().any(|t| is_prepared(pass, t));
    // The last task that serves requests stops only after another task is serving.
    let can_stop = |budget: &mut DrainBudget| {
        is_replaced || service.is_job() || budget.release(pass, service, &Slot::for_task(last))
    };
    if (is_replaced || should_stop || prepared) && can_stop(budget) {
        draining.iter().for_each(|t| pass.raise_desired_state(&t.id, TaskState::Shutdown));
    }
    if should_move && budget.take(pass, service) {
        create_replacement(pass, service, (last, tasks), wake);
    }
}

/// Creates the replacement for `last`, one of the slot's `tasks`.
fn create_replacement(
    pass: &mut Pass<'_>,
    service: &Service,
    (last, tasks): (&Task, &[Task]),
    wake: &mut Wake,
) {
    let update: Option<&UpdateConfig> = service.spec.as_ref().and_then(|s| s.update.as_ref());
    let overlaps = update_order(service, update) == UpdateOrder::StartFirst || may_overlap(service);
    let desired = if overlaps { TaskState::Running } else { TaskState::Ready };
    let is_newer = |t: &&Task| pass.age_rank(t) > pass.age_rank(last);
    match tasks.iter().rfind(|t| is_newer(t) && self_terminated(t)) {
        Some(failed) => retry(pass, service, failed, desired, wake),
        None => replace(pass, service, last, desired, None),
    }
}
