//! Each slot has one task with desired state `Running`. A second is allowed only as a replacement:
//! during a start-first update, or while the first is being moved off its node.

use std::collections::BTreeMap;

use swarm_api::id::Id;
use swarm_api::{NodeAvailability, Service, Task, TaskState, UpdateOrder};
use swarm_raft_store::View;

use super::store::StoreInvariant;

/// Number of commits for which an extra task is tolerated. Reverting a drain leaves two tasks in a
/// slot until the next reconciliation.
const GRACE_COMMITS: u64 = 20;

/// Service ID, slot number and, for global services, node ID.
type Slot = (String, u64, String);

#[derive(Default)]
pub struct OneTaskPerSlot {
    /// Slots with too many tasks, and the version at which each was first observed.
    overfull: BTreeMap<Slot, u64>,
}

impl StoreInvariant for OneTaskPerSlot {
    fn check(&mut self, view: &View) -> Result<(), String> {
        let mut slots: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
        for task in view.tasks_by_desired_state(TaskState::Running).filter(|t| !t.is_terminal()) {
            let node = if task.slot == 0 { task.node_id.clone() } else { String::new() };
            slots.entry((task.service_id.clone(), task.slot, node)).or_default().push(task);
        }

        // Skip the lookups for the common case of a single task.
        slots.retain(|_, tasks| tasks.len() > 1);
        slots.retain(|(service_id, ..), tasks| {
            let has_leaving_task = tasks.iter().any(|task| is_leaving(view, task));
            let allows_second = has_leaving_task
                || view.get::<Service>(Id::new(service_id)).is_none_or(uses_start_first);
            tasks.len() > 1 + usize::from(allows_second)
        });

        self.overfull.retain(|slot, _| slots.contains_key(slot));
        for (slot, tasks) in slots {
            let since = *self.overfull.entry(slot.clone()).or_insert(view.version());
            if view.version() - since > GRACE_COMMITS {
                let ids: Vec<&str> = tasks.iter().map(|task| task.id.as_str()).collect();
                return Err(format!("one task per slot: {slot:?} has {ids:?}"));
            }
        }
        Ok(())
    }
}

fn uses_start_first(service: &Service) -> bool {
    let specs = [&service.spec, &service.previous_spec].into_iter().flatten();
    let mut configs = specs.flat_map(|spec| [&spec.update, &spec.rollback]).flatten();
    configs.any(|config| config.order() == UpdateOrder::StartFirst)
}

/// Returns whether the task is being moved off its node by an eviction, a drain or a failure.
fn is_leaving(view: &View, task: &Task) -> bool {
    let node = view.node_of(task);
    let availability = node.and_then(|node| node.spec.as_ref()).map(|spec| spec.availability());
    node.is_some_and(|node| node.is_down())
        || !task.eviction_reason.is_empty()
        || availability == Some(NodeAvailability::Drain)
}
