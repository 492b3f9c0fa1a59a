//! No node exceeds its memory capacity or a service's limit of replicas per node.

use std::collections::BTreeMap;

use swarm_api::{Node, Task, TaskState};
use swarm_raft_store::View;

use super::store::StoreInvariant;

#[derive(Default)]
pub struct NodeCapacity;

impl StoreInvariant for NodeCapacity {
    fn check(&mut self, view: &View) -> Result<(), String> {
        for node in view.all::<Node>() {
            let active: Vec<&Task> = view
                .tasks_by_node(node.id())
                .filter(|task| (TaskState::Assigned..=TaskState::Running).contains(&task.state()))
                .collect();
            check_memory(node, &active)?;
            check_replica_limits(node, &active)?;
        }
        Ok(())
    }
}

fn check_memory(node: &Node, active: &[&Task]) -> Result<(), String> {
    let resources =
        node.description.as_ref().and_then(|description| description.resources.as_ref());
    let capacity = resources.map_or(0, |resources| resources.memory_bytes);

    let reserved = required_memory(active);
    if reserved > capacity {
        return Err(format!("node capacity: {} has reserved {reserved} bytes", node.id));
    }
    Ok(())
}

fn check_replica_limits(node: &Node, active: &[&Task]) -> Result<(), String> {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for task in active {
        if awaits_predecessor(task, active) || task.desired_state() > TaskState::Complete {
            continue;
        }

        let count = counts.entry(&task.service_id).or_default();
        *count += 1;

        let placement = task.spec.as_ref().and_then(|spec| spec.placement.as_ref());
        let max_replicas = placement.map_or(0, |placement| placement.max_replicas);
        if max_replicas > 0 && *count > max_replicas {
            return Err(format!(
                "node capacity: {} has {count} tasks of {}",
                node.id, task.service_id
            ));
        }
    }
    Ok(())
}

/// Returns the memory that the active tasks of a node can need at the same time.
///
/// A stop-first replacement shares the reservation of its predecessor. This remains true
/// if it is canceled, for example by a scale-down: it stays assigned until its node reports, but
/// never starts.
fn required_memory(tasks: &[&Task]) -> i64 {
    #[derive(Default)]
    struct SlotMemory {
        /// Sum of the tasks that have started or may start.
        running: i64,
        /// Largest of the other tasks.
        held_back: i64,
    }

    let mut slots: BTreeMap<(&str, u64), SlotMemory> = BTreeMap::new();
    for task in tasks {
        let slot = slots.entry((task.service_id.as_str(), task.slot)).or_default();
        let may_start = matches!(task.desired_state(), TaskState::Running | TaskState::Complete);
        if may_start || task.state() > TaskState::Ready {
            slot.running += reserved_memory(task);
        } else {
            slot.held_back = slot.held_back.max(reserved_memory(task));
        }
    }
    slots.values().map(|slot| slot.running.max(slot.held_back)).sum()
}

/// Returns whether the task is waiting for another task in the same slot on this node to stop.
fn awaits_predecessor(task: &Task, node_tasks: &[&Task]) -> bool {
    task.desired_state() == TaskState::Ready
        && node_tasks.iter().any(|other| {
            other.id != task.id && other.service_id == task.service_id && other.slot == task.slot
        })
}

fn reserved_memory(task: &Task) -> i64 {
    let resources = task.spec.as_ref().and_then(|s| s.resources.as_ref());
    resources.and_then(|r| r.reservations.as_ref()).map_or(0, |r| r.memory_bytes)
}
