//! Restart supervisor. Replaces tasks that terminated or are on a down or draining node, according to their restart
//! policy. Also starts replacements once their delay has elapsed and the old task has stopped.

use swarm_api::time::to_nanos;
use swarm_api::{Service, Task, TaskState};

use super::clock_skew;
use super::drain;
use super::drain::DrainBudget;
use super::update;
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::bound_copy::is_superseded;
use crate::slot::new_task::replace_task;
use crate::slot::node_condition::{
    NodeCondition, is_node_lost, lease_expiry, may_be_running, stop_deadline,
};
use crate::slot::restart_policy::{restart_delay, should_restart};
use crate::slot::up_to_date::matches_spec;
use crate::slot::{exited_unexpectedly, is_stop_first, target_state, tasks_by_slot};

/// Shuts down tasks that terminated or lost their node, and creates their replacements.
pub(crate) fn restart_tasks(pass: &mut Pass<'_>, service: &Service, wakeup: &mut WakeupTime) {
    clock_skew::correct_timestamps(pass, &service.id);
    let by_slot: Vec<Vec<Task>> = tasks_by_slot(pass, &service.id)
        .into_values()
        .filter(|tasks| tasks.iter().any(|t| needs_attention(pass, t)))
        .map(|tasks| tasks.into_iter().cloned().collect())
        .collect();
    let mut budget = DrainBudget::default();
    for tasks in by_slot {
        restart_slot(pass, service, &tasks, &mut budget, wakeup);
    }
}

/// Returns whether the task should run but terminated or is on an unhealthy node, or whether its node was removed.
fn needs_attention(pass: &Pass<'_>, task: &Task) -> bool {
    if task.is_completed_job_task() {
        return false;
    }
    let node_unhealthy = NodeCondition::for_task(pass, task) != NodeCondition::Healthy;
    (task.should_run() && (task.is_terminal() || node_unhealthy))
        || (!task.is_terminal() && NodeCondition::for_task(pass, task) == NodeCondition::Removed)
}

fn restart_slot(
    pass: &mut Pass<'_>,
    service: &Service,
    tasks: &[Task],
    budget: &mut DrainBudget,
    wakeup: &mut WakeupTime,
) {
    let is_global = service.is_global();
    for task in tasks.iter().filter(|t| !t.is_terminal()) {
        if NodeCondition::for_task(pass, task) == NodeCondition::Removed {
            pass.set_observed_state(
                &task.id,
                TaskState::Orphaned,
                "node was removed from the swarm",
            );
        }
    }
    let is_lost = |t: &Task| match NodeCondition::for_task(pass, t) {
        // A global task cannot move, and may still be running when its node returns.
        NodeCondition::Down => !is_global,
        NodeCondition::Removed => true,
        NodeCondition::Healthy | NodeCondition::Draining => false,
    };
    let active: Vec<&Task> =
        tasks.iter().filter(|t| t.should_run() && !t.is_completed_job_task()).collect();
    let (terminated, live): (Vec<&Task>, Vec<&Task>) =
        active.into_iter().partition(|t| t.is_terminal() || is_lost(t));
    if live.is_empty()
        && let Some(time) =
            terminated.last().and_then(|last| deferred_restart_time(pass, last, tasks))
    {
        return wakeup.request_at(time);
    }
    for task in &terminated {
        pass.raise_desired_state(&task.id, TaskState::Shutdown);
    }
    if !live.is_empty() {
        drain::drain_slot(pass, service, (tasks, &live), budget, wakeup);
    } else if let Some(last) = terminated.last()
        && should_restart(last, tasks)
        && (!is_global || NodeCondition::for_task(pass, last) == NodeCondition::Healthy)
    {
        let start_after = pass.now.saturating_add(restart_delay(pass, last));
        let start_after = start_after.max(lease_expiry(pass, last).unwrap_or(start_after));
        replace_task(pass, service, last, TaskState::Ready, Some(start_after));
    }
}

/// Returns the task's planned start time if the task failed before that time, while being prepared (for example, on an
/// image pull). The replacement is deferred until then to avoid a tight restart loop.
fn deferred_restart_time(pass: &Pass<'_>, task: &Task, slot_tasks: &[Task]) -> Option<i64> {
    let due = task.start_after.as_ref().map(to_nanos).filter(|time| *time > pass.now)?;
    let would_spin = exited_unexpectedly(task)
        && NodeCondition::for_task(pass, task) == NodeCondition::Healthy
        && should_restart(task, slot_tasks);
    would_spin.then_some(due)
}

/// Shuts down redundant tasks. A slot keeps at most one target task (on a healthy node and, if possible, up to date) and
/// at most one task that the target replaces. Any further tasks are left over from canceled drains or superseded
/// updates.
pub(crate) fn shut_down_redundant(pass: &mut Pass<'_>, service: &Service) {
    let mut surplus = Vec::new();
    for tasks in tasks_by_slot(pass, &service.id).values() {
        let live = tasks.iter().filter(|t| t.should_run() && !t.is_terminal());
        let mut live: Vec<&&Task> = live.collect();
        if live.len() < 2 {
            continue;
        }
        // Sort the preferred task last: the running one, otherwise the newest.
        live.sort_by_key(|t| t.state() == TaskState::Running);
        let can_stay = |t: &Task| {
            NodeCondition::for_task(pass, t) == NodeCondition::Healthy && !is_superseded(pass, t)
        };
        let up_to_date = |t: &Task| matches_spec(pass, service, t);
        // During a paused update, a slot may have no up-to-date task. An outdated task is kept in that case.
        let has_up_to_date = live.iter().any(|t| can_stay(t) && up_to_date(t));
        let is_target = |t: &&&Task| can_stay(t) && (up_to_date(t) || !has_up_to_date);
        let (new, old): (Vec<&&Task>, Vec<&&Task>) = live.into_iter().partition(is_target);
        for mut group in [new, old] {
            group.pop();
            surplus.extend(group.into_iter().map(|t| t.id.clone()));
        }
    }
    surplus.iter().for_each(|id| pass.raise_desired_state(id, TaskState::Shutdown));
}

/// Starts prepared replacements once their delay has elapsed and their predecessor has stopped.
pub(crate) fn start_prepared_tasks(
    pass: &mut Pass<'_>,
    service: &Service,
    wakeup: &mut WakeupTime,
) {
    let mut to_start = Vec::new();
    let mut start_first_capacity = None;
    for tasks in tasks_by_slot(pass, &service.id).values() {
        let waiting = tasks.iter().filter(|t| {
            t.desired_state() == TaskState::Ready && !t.is_terminal() && t.should_run()
        });
        for task in waiting {
            let earlier = tasks.iter().take_while(|t| t.id != task.id);
            let has_predecessor = earlier.copied().any(|t| is_active(pass, t));
            // With stop-first order, the predecessor is stopped once this task is prepared. The scheduler decides the
            // order, so an unassigned task waits too.
            let is_assigned = task.state() >= TaskState::Assigned;
            if has_predecessor && (is_stop_first(service, task) || !is_assigned) {
                continue;
            }
            let stopped_by = tasks
                .iter()
                .filter(|t| !has_predecessor && !t.should_run() && may_be_running(pass, t))
                .map(|t| stop_deadline(pass, t))
                .max();
            let start_after = task.start_after.as_ref().map(to_nanos);
            match start_after.max(stopped_by) {
                Some(time) if time > pass.now => wakeup.request_at(time),
                // Restarts after a failure are limited by the restart policy instead of the update parallelism.
                _ if has_predecessor && task.restart_count == 0 => {
                    let remaining = start_first_capacity
                        .get_or_insert_with(|| update::start_first_capacity(pass, service));
                    to_start.extend((*remaining > 0).then(|| task.id.clone()));
                    *remaining = remaining.saturating_sub(1);
                }
                _ => to_start.push(task.id.clone()),
            }
        }
    }
    to_start.iter().for_each(|id| pass.raise_desired_state(id, target_state(service)));
}

/// Returns whether the task is running or about to run on a reachable node.
fn is_active(pass: &Pass<'_>, task: &Task) -> bool {
    task.should_run() && !task.is_terminal() && !is_node_lost(pass, task)
}
