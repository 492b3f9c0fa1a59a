//! Preemption of lower-priority tasks. Resources of tasks that are already stopping are treated as free, so no task is
//! preempted unnecessarily.

use std::sync::Arc;

use crate::cluster::ClusterView;
use crate::filter::Filter;
use crate::group::{Candidate, Preemption};
use crate::node::{NodeInfo, PlacedTask};
use crate::search::NodeSearch;

/// Cost of preempting on a node: the highest priority among the victims, then their number. Lower is better.
type Cost = (Option<i32>, usize);

/// Selects the node with the lowest preemption cost and reserves the task's resources on it.
pub(crate) fn preempt(
    cluster: &mut ClusterView,
    search: &NodeSearch<'_>,
    task: &Candidate<'_>,
) -> Option<Preemption> {
    let ClusterView { nodes, priorities, rankings, .. } = cluster;
    let priorities = priorities.as_ref()?;
    rankings.invalidate();
    let service_priority = |service: &str| priorities.get(service).copied().unwrap_or(0);
    let task_priority = service_priority(search.group.service_id);
    let mut best_candidate: Option<(Cost, String, Vec<String>)> = None;
    let is_allowed = |id: &str| task.node_id.is_none_or(|preassigned| preassigned == id);
    for (node_id, info) in nodes.iter_mut().filter(|(id, _)| is_allowed(id)) {
        if Filter::NODE_FILTERS.into_iter().any(|filter| search.requirements.fails(filter, info)) {
            continue;
        }
        let Some((cost, victims)) =
            preemption_cost(Arc::make_mut(info), search, task_priority, &service_priority)
        else {
            continue;
        };
        if best_candidate.as_ref().is_none_or(|(lowest, ..)| cost < *lowest) {
            best_candidate = Some((cost, node_id.to_string(), victims));
        }
    }
    let (_, node_id, victims) = best_candidate?;
    let info = Arc::make_mut(nodes.get_mut(node_id.as_str())?);
    for id in &victims {
        if let Some(placed) = info.release(id) {
            info.insert_task(id, PlacedTask { active: false, ..placed });
        }
    }
    info.reserve(task.task_id, &search.requirements.reservation);
    Some(Preemption { node_id, victims })
}

/// Returns the cost and the tasks that must be preempted for one more task to fit. Restores `info` before returning.
fn preemption_cost(
    info: &mut NodeInfo,
    search: &NodeSearch<'_>,
    task_priority: i32,
    service_priority: &impl Fn(&str) -> i32,
) -> Option<(Cost, Vec<String>)> {
    let is_stopping = |placed: &PlacedTask| !placed.active;
    let mut removed: Vec<(String, PlacedTask)> =
        remove_matching(info, |placed| is_stopping(placed));
    let mut candidates: Vec<(i32, String)> = info
        .tasks
        .iter()
        .map(|(id, placed)| (service_priority(&placed.reservation.service_id), id.to_string()))
        .filter(|(priority, _)| *priority < task_priority)
        .collect();
    candidates.sort_unstable();
    let fits = |info: &NodeInfo| search.requirements.first_failed(info).is_none();
    let mut victims: Vec<(i32, String, PlacedTask)> = Vec::new();
    for (priority, id) in candidates {
        if fits(info) {
            break;
        }
        victims.extend(info.release(&id).map(|placed| (priority, id, placed)));
    }
    let is_feasible = fits(info);
    let mut displaced = Vec::new();
    let mut highest_priority = None;
    // Restore victims that need not stop, highest priority first.
    for (priority, id, placed) in victims.into_iter().rev() {
        info.insert_task(&id, placed);
        if is_feasible && !fits(info) {
            removed.extend(info.release(&id).map(|placed| (id.clone(), placed)));
            highest_priority = highest_priority.max(Some(priority));
            displaced.push(id);
        }
    }
    removed.into_iter().for_each(|(id, placed)| info.insert_task(&id, placed));
    is_feasible.then_some(((highest_priority, displaced.len()), displaced))
}

fn remove_matching(
    info: &mut NodeInfo,
    predicate: impl Fn(&PlacedTask) -> bool,
) -> Vec<(String, PlacedTask)> {
    let ids: Vec<String> = info
        .tasks
        .iter()
        .filter(|(_, placed)| predicate(placed))
        .map(|(id, _)| id.to_string())
        .collect();
    ids.into_iter().filter_map(|id| Some((id.clone(), info.release(&id)?))).collect()
}

#[cfg(test)]
mod tests;
