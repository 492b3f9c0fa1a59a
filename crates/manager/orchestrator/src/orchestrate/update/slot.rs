//! Per-slot state of a rolling update.

use swarm_api::{Node, Service, Task, TaskState};

use crate::pass::Pass;
use crate::slot::restart_policy::{is_finished, should_restart};
use crate::slot::up_to_date::matches_spec;
use crate::slot::{Slot, self_terminated, tasks_by_slot};

/// A slot's tasks, classified for an update. A task is *active* if it should run.
pub struct SlotUpdate {
    pub slot: Slot,
    /// Active tasks that do not match the current spec.
    pub old_tasks: Vec<Task>,
    /// Active tasks that match the current spec, even if they existed before the update.
    pub up_to_date_tasks: Vec<Task>,
    /// Whether the slot is outdated and has no up-to-date task yet.
    pub needs_update: bool,
    /// The tasks that this update has created to replace the old ones, oldest first. Includes those
    /// that have failed or were stopped. An active one is also in `up_to_date_tasks`.
    pub attempts: Vec<Task>,
}

impl SlotUpdate {
    /// Returns whether the new task failed and will not be retried. The old task keeps running.
    pub fn is_abandoned(&self) -> bool {
        let Some(last) = self.attempts.last() else { return false };
        let has_failed = self_terminated(last) && !is_finished(last);
        !self.old_tasks.is_empty() && has_failed && !should_restart(last, &self.attempts)
    }

    /// Returns whether the new task was meant to run once, and has succeeded.
    pub fn has_completed(&self) -> bool {
        self.attempts.last().is_some_and(is_finished)
    }

    /// Returns whether a new task has been allowed to start while the old one is still active. A
    /// task that a node failure or drain has stopped since then does not count.
    pub fn is_overlapping(&self) -> bool {
        !self.old_tasks.is_empty()
            && self
                .attempts
                .iter()
                .any(|task| task.should_run() && task.desired_state() > TaskState::Ready)
    }

    /// Returns the number of tasks that this update created in the slot and that have failed.
    pub fn failure_count(&self) -> usize {
        self.attempts.iter().filter(|task| self_terminated(task)).count()
    }

    pub fn is_old_task_running(&self) -> bool {
        self.old_tasks.iter().any(|task| task.state() == TaskState::Running)
    }
}

/// Returns the service's slots, excluding canary slots and global slots on nodes that are down.
/// `started_index` is the store version at which the update started.
pub fn slot_updates(pass: &Pass<'_>, service: &Service, started_index: u64) -> Vec<SlotUpdate> {
    let mut updates = Vec::new();
    for (slot, tasks) in tasks_by_slot(pass, service.id()) {
        let is_unreachable = service.is_global() && slot.node(pass).is_none_or(Node::is_down);
        if !slot.canary && !is_unreachable {
            updates.extend(slot_update(pass, service, started_index, slot, &tasks));
        }
    }
    updates
}

/// Classifies the tasks of a slot. Returns `None` if all of them are being removed.
fn slot_update(
    pass: &Pass<'_>,
    service: &Service,
    started_index: u64,
    slot: Slot,
    tasks: &[&Task],
) -> Option<SlotUpdate> {
    let retained = tasks.iter().filter(|t| t.desired_state() < TaskState::Remove);
    let tasks: Vec<&Task> = retained.copied().collect();
    let last = tasks.last()?;

    let mut update = SlotUpdate {
        slot,
        old_tasks: Vec::new(),
        up_to_date_tasks: Vec::new(),
        needs_update: false,
        attempts: Vec::new(),
    };
    for &task in &tasks {
        if task.should_run() {
            if matches_spec(pass, service, task) {
                update.up_to_date_tasks.push(task.clone());
            } else {
                update.old_tasks.push(task.clone());
            }
        }
        if task.spec_version == service.spec_version && pass.creation_order(task) > started_index {
            update.attempts.push(task.clone());
        }
    }

    // A slot without an active task is judged by its last one, which may have failed permanently.
    update.needs_update = update.up_to_date_tasks.is_empty()
        && !update.has_completed()
        && (!update.old_tasks.is_empty() || !matches_spec(pass, service, last));
    Some(update)
}
