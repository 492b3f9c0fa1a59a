//! Replicated services: one numbered slot per replica.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Node, Service, Task, TaskState};

use crate::pass::Pass;
use crate::slot::new_task::{create_task, initial_state};
use crate::slot::restart_policy::is_occupied;
use crate::slot::{Slot, may_overlap, replicas, target_state, tasks_by_slot};
use crate::volume::adopt::keep_order;
use crate::volume::replica;

/// Creates tasks for missing slots and removes the tasks of surplus slots.
pub(crate) fn scale(pass: &mut Pass<'_>, service: &Service) {
    let target = usize::try_from(replicas(service)).unwrap_or(usize::MAX);
    let by_slot = tasks_by_slot(pass, service.id());
    let occupied: BTreeMap<&Slot, &Vec<&Task>> =
        by_slot.iter().filter(|(slot, tasks)| !slot.canary && is_occupied(tasks)).collect();

    if occupied.len() > target {
        for id in surplus_task_ids(pass, service, &occupied, target) {
            pass.raise_desired_state(&id, TaskState::Remove);
        }
        return;
    }

    let used: BTreeSet<u64> = occupied.keys().map(|slot| slot.number).collect();
    let with_volumes = replica::slots_with_volumes(pass, service);
    let others = (1..).filter(|number| !with_volumes.contains(number));
    let free = with_volumes.iter().copied().chain(others).filter(|number| !used.contains(number));
    // If the plan cannot hold all tasks, its commit triggers another pass, which creates the rest.
    // At least one task is created, so that there is such a commit.
    let count = (target - occupied.len()).min(pass.remaining_capacity().max(1));

    // When a request wakes a sleeping service, the client waits for the new task. The slot's
    // previous task may still be stopping and take its whole grace period, so it is not awaited.
    let starts_at_once = service.is_wakeable() && may_overlap(service);

    let mut to_create = Vec::new();
    for number in free.take(count) {
        let slot = Slot { number, ..Slot::default() };
        let desired = if starts_at_once {
            target_state(service)
        } else {
            initial_state(pass, service, &by_slot, &slot)
        };
        to_create.push((slot, desired));
    }
    for (slot, desired) in to_create {
        create_task(pass, service, &slot, desired);
    }
}

/// Returns the tasks of the slots to remove when scaling down. Unassigned slots are removed first,
/// then slots on the nodes with the most replicas. Within a node, non-running slots are removed
/// first, then the highest numbers. Data takes precedence over this order: managed volumes (see
/// [`keep_order`]), then a host directory, and then the anonymous volumes of the lowest slots.
fn surplus_task_ids(
    pass: &Pass<'_>,
    service: &Service,
    occupied: &BTreeMap<&Slot, &Vec<&Task>>,
    target: usize,
) -> Vec<IdBuf<Task>> {
    let mut slots = Vec::new();
    for (slot, tasks) in occupied {
        let live = tasks.iter().rfind(|task| task.should_run());
        slots.push(RankedSlot {
            number: slot.number,
            node_id: live.and_then(|task| task.node_id()),
            is_running: live.is_some_and(|task| task.state() == TaskState::Running),
            // The loop below sets the rank of each assigned slot.
            rank_on_node: usize::MAX,
            tasks,
        });
    }

    // Number the slots of each node, starting with the one that is most worth keeping.
    slots.sort_by_key(|slot| (!slot.is_running, slot.number));
    let mut slots_per_node: BTreeMap<&Id<Node>, usize> = BTreeMap::new();
    for slot in &mut slots {
        let Some(node_id) = slot.node_id else { continue };
        let count = slots_per_node.entry(node_id).or_default();
        *count += 1;
        slot.rank_on_node = *count;
    }

    // Keep each node's first slot before any node's second. The sort is stable, so running and
    // low-numbered slots remain first among equal ranks.
    let directory_node = replica::directory_node(pass, service);
    let with_volumes = replica::slots_with_volumes(pass, service);
    slots.sort_by_cached_key(|slot| {
        (
            keep_order(pass, service, slot.number, slot.node_id),
            directory_node.is_some_and(|node_id| slot.node_id != Some(node_id)),
            with_volumes.get(&slot.number).copied().unwrap_or(u64::MAX),
            slot.rank_on_node,
        )
    });
    slots[target..].iter().flat_map(|slot| slot.tasks).map(|task| task.id().to_owned()).collect()
}

/// An occupied slot, with the properties that decide whether it survives scaling down.
struct RankedSlot<'a> {
    number: u64,
    /// `None` if the slot has no assigned task.
    node_id: Option<&'a Id<Node>>,
    is_running: bool,
    /// Position among the slots on the same node, from 1. Unassigned slots come last.
    rank_on_node: usize,
    tasks: &'a [&'a Task],
}
