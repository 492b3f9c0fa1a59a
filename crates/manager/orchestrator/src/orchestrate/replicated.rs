//! Replicated services: one numbered slot per replica.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Service, Task, TaskState};

use crate::pass::Pass;
use crate::slot::new_task::{create_task, with_must_wait};
use crate::slot::restart_policy::is_occupied;
use crate::slot::{Slot, may_overlap, replicas, tasks_by_slot};
use crate::volume::adopt::keep_order;

/// Creates tasks for missing slots and removes the tasks of surplus slots.
pub(crate) fn scale(pass: &mut Pass<'_>, service: &Service) {
    let target = usize::try_from(replicas(service)).unwrap_or(usize::MAX);
    let by_slot = tasks_by_slot(pass, &service.id);
    let occupied: BTreeMap<&Slot, &Vec<&Task>> =
        by_slot.iter().filter(|(slot, tasks)| !slot.canary && is_occupied(tasks)).collect();
    if occupied.len() > target {
        for id in surplus_task_ids(pass, service, &occupied, target) {
            pass.raise_desired_state(&id, TaskState::Remove);
        }
        return;
    }
    let used: BTreeSet<u64> = occupied.keys().map(|slot| slot.number).collect();
    let free = (1..).filter(|number| !used.contains(number));
    // Committing these tasks triggers another pass, which creates the rest.
    let missing = free.take((target - occupied.len()).min(pass.remaining_capacity().max(1)));
    let missing: Vec<(Slot, bool)> = missing
        .map(|number| with_must_wait(pass, &by_slot, Slot { number, ..Slot::default() }))
        .collect();
    // Requests are waiting for a woken service, whose previous task may take its whole grace period to stop.
    let starts_at_once = service.is_wakeable() && may_overlap(service);
    for (slot, delayed) in missing {
        create_task(pass, service, &slot, delayed && !starts_at_once);
    }
}

/// Returns the tasks of the slots to remove when scaling down. Unassigned slots are removed first, then slots on the
/// nodes with the most replicas. Within a node, non-running slots are removed first, then the highest numbers. Managed
/// volumes take precedence over this order; see [`keep_order`].
fn surplus_task_ids(
    pass: &Pass<'_>,
    service: &Service,
    occupied: &BTreeMap<&Slot, &Vec<&Task>>,
    target: usize,
) -> Vec<String> {
    let mut ranked: Vec<(bool, u64, &str, &Vec<&Task>)> = occupied
        .iter()
        .map(|(slot, tasks)| {
            let live = tasks.iter().rev().find(|t| t.should_run());
            let is_not_running = live.is_none_or(|t| t.state() != TaskState::Running);
            (is_not_running, slot.number, live.map_or("", |t| t.node_id.as_str()), *tasks)
        })
        .collect();
    ranked.sort_by_key(|(is_not_running, number, ..)| (*is_not_running, *number));
    let mut per_node: BTreeMap<&str, usize> = BTreeMap::new();
    let mut by_rank_on_node: Vec<((u64, usize), &Vec<&Task>)> = ranked
        .into_iter()
        .map(|(_, number, node_id, tasks)| {
            let order = keep_order(pass, service, number, node_id);
            if node_id.is_empty() {
                return ((order, usize::MAX), tasks);
            }
            let rank_on_node = per_node.entry(node_id).or_default();
            *rank_on_node += 1;
            ((order, *rank_on_node), tasks)
        })
        .collect();
    // Keep each node's first slot before any node's second. The sort is stable, so running and low-numbered slots remain
    // first among equal ranks.
    by_rank_on_node.sort_by_key(|(rank_on_node, _)| *rank_on_node);
    by_rank_on_node
        .split_off(target)
        .into_iter()
        .flat_map(|(_, t)| t)
        .map(|t| t.id.clone())
        .collect()
}
