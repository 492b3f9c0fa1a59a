//! Per-slot state of a rolling update.

use swarm_api::{Node, Service, Task, TaskState};

use crate::pass::Pass;
use crate::slot::restart_policy::should_restart;
use crate::slot::up_to_date::matches_spec;
use crate::slot::{Slot, self_terminated, tasks_by_slot};

/// A slot's tasks, classified for an update.
pub struct SlotUpdate {
    pub slot: Slot,
    /// Active tasks that are outdated.
    pub old_tasks: Vec<Task>,
    /// Active tasks that are up to date.
    pub new_tasks: Vec<Task>,
    /// Whether the slot is outdated and has no up-to-date task yet.
    pub needs_update: bool,
    /// Tasks created by this update, oldest first.
    pub created_tasks: Vec<Task>,
}

impl SlotUpdate {
    /// Returns whether the new task failed and will not be retried. The old task keeps running.
    pub fn is_abandoned(&self) -> bool {
        let failed = self.created_tasks.last().filter(|t| self_terminated(t));
        !self.old_tasks.is_empty()
            && failed.is_some_and(|t| !should_restart(t, &self.created_tasks))
    }
}

/// Returns the service's slots, excluding canary slots and global slots on nodes that are down. `started_index` is the store
/// version at which the update started.
pub fn slot_updates(pass: &Pass<'_>, service: &Service, started_index: u64) -> Vec<SlotUpdate> {
    let global = service.is_global();
    let unreachable = |slot: &Slot| global && pass.node(&slot.node_id).is_none_or(Node::is_down);
    let all = tasks_by_slot(pass, &service.id).into_iter();
    all.filter(|(slot, _)| !slot.canary && !unreachable(slot))
        .filter_map(|(slot, tasks)| slot_update(pass, service, started_index, slot, &tasks))
        .collect()
}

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
    let active = tasks.iter().filter(|t| t.should_run());
    let (new_tasks, old_tasks): (Vec<&Task>, Vec<&Task>) =
        active.partition(|t| matches_spec(pass, service, t));
    let needs_update =
        new_tasks.is_empty() && (!old_tasks.is_empty() || !matches_spec(pass, service, last));
    let created = tasks.iter().filter(|t| {
        t.spec_version == service.spec_version && pass.creation_order(t) > started_index
    });
    let owned = |tasks: Vec<&Task>| tasks.into_iter().cloned().collect();
    Some(SlotUpdate {
        slot,
        needs_update,
        created_tasks: owned(created.copied().collect()),
        old_tasks: owned(old_tasks),
        new_tasks: owned(new_tasks),
    })
}
