//! Replicated services: as many numbered slots as the service asks for.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Service, Task, TaskState};

use crate::reconcile::pass::Pass;
use crate::reconcile::slot::new_task::{create_task, with_delay_flag};
use crate::reconcile::slot::restart_policy::is_occupied;
use crate::reconcile::slot::{Slot, replicas, slots};

/// Makes the slots that are missing, and removes the tasks of those that are too many.
pub(crate) fn scale(pass: &mut Pass<'_>, service: &Service) {
    let target = usize::try_from(replicas(service)).unwrap_or(usize::MAX);
    let by_slot = slots(pass, &service.id);
    let occupied: BTreeMap<&Slot, &Vec<&Task>> =
        by_slot.iter().filter(|(_, tasks)| is_occupied(tasks)).collect();
    if occupied.len() > target {
        for id in surplus(&occupied, target) {
            pass.raise_desired_state(&id, TaskState::Remove);
        }
        return;
    }
    let used: BTreeSet<u64> = occupied.keys().map(|slot| slot.number).collect();
    let free = (1..).filter(|number| !used.contains(number));
    // The commit of these makes the next pass look for more.
    let missing = free.take((target - occupied.len()).min(pass.remaining_capacity().max(1)));
    let missing: Vec<(Slot, bool)> = missing
        .map(|number| {
            with_delay_flag(pass, &by_slot, Slot { run: 0, number, node_id: String::new() })
        })
        .collect();
    for (slot, delayed) in missing {
        create_task(pass, service, &slot, delayed);
    }
}

/// Tasks of the slots that are too many: those that have no node yet, then from the nodes with the most of them; there
/// the ones that do not run, then the highest numbers.
fn surplus(occupied: &BTreeMap<&Slot, &Vec<&Task>>, target: usize) -> Vec<String> {
    let mut ranked: Vec<(bool, u64, &str, &Vec<&Task>)> = occupied
        .iter()
        .map(|(slot, tasks)| {
            let live = tasks.iter().rev().find(|t| t.should_run());
            let idle = live.is_none_or(|t| t.state() != TaskState::Running);
            (idle, slot.number, live.map_or("", |t| t.node_id.as_str()), *tasks)
        })
        .collect();
    ranked.sort_by_key(|(idle, number, ..)| (*idle, *number));
    let mut per_node: BTreeMap<&str, usize> = BTreeMap::new();
    let mut by_share: Vec<(usize, &Vec<&Task>)> = ranked
        .into_iter()
        .map(|(_, _, node_id, tasks)| {
            if node_id.is_empty() {
                return (usize::MAX, tasks);
            }
            let share = per_node.entry(node_id).or_default();
            *share += 1;
            (*share, tasks)
        })
        .collect();
    // Stable: within equal shares, running ones and low numbers stay in front.
    by_share.sort_by_key(|(share, _)| *share);
    by_share.split_off(target).into_iter().flat_map(|(_, t)| t).map(|t| t.id.clone()).collect()
}
