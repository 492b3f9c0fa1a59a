//! Preemption of lower-priority tasks. Resources of tasks that are already stopping are treated as
//! free, so no task is preempted unnecessarily.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Node, Service, Task};

use crate::cluster::ClusterView;
use crate::filter::Filter;
use crate::group::{Candidate, Preemption};
use crate::node::{NodeInfo, PlacedTask};
use crate::search::NodeSearch;

/// Limit on the tasks of one service that preemption may stop.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DisruptionBudget {
    /// The tasks that count against the budget. The others are not available anyway.
    pub serving: HashSet<IdBuf<Task>>,
    /// Number of those tasks that may still be stopped.
    pub remaining: usize,
}

impl DisruptionBudget {
    /// Returns whether `task_id` may stop in addition to `victims`.
    fn allows<'a>(
        &self,
        task_id: &Id<Task>,
        victims: impl Iterator<Item = &'a IdBuf<Task>>,
    ) -> bool {
        !self.serving.contains(task_id)
            || victims.filter(|id| self.serving.contains(*id)).count() < self.remaining
    }
}

/// The tasks that must stop on a node for one more task to fit.
#[derive(Default)]
struct Victims {
    task_ids: Vec<IdBuf<Task>>,
    /// `None` if there are no victims.
    highest_priority: Option<i32>,
}

impl Victims {
    /// Returns the cost of the preemption. Lower is better.
    fn cost(&self) -> (Option<i32>, usize) {
        (self.highest_priority, self.task_ids.len())
    }
}

/// Selects the node with the lowest preemption cost and reserves the task's resources on it.
pub(crate) fn preempt(
    cluster: &mut ClusterView,
    search: &NodeSearch<'_>,
    task: &Candidate<'_>,
) -> Option<Preemption> {
    let ClusterView { nodes, priorities, disruption_budgets, rankings, .. } = cluster;
    let priorities = priorities.as_ref()?;
    rankings.invalidate();

    let mut best: Option<(IdBuf<Node>, Victims)> = None;
    for (node_id, info) in nodes.iter_mut().filter(|(id, _)| task.allows_node(id)) {
        if Filter::NODE_FILTERS.into_iter().any(|filter| search.requirements.fails(filter, info)) {
            continue;
        }
        let Some(victims) =
            select_victims(Arc::make_mut(info), search, priorities, disruption_budgets)
        else {
            continue;
        };
        if best.as_ref().is_none_or(|(_, cheapest)| victims.cost() < cheapest.cost()) {
            best = Some((node_id.as_id().to_owned(), victims));
        }
    }
    let (node_id, victims) = best?;

    // The victims now count as stopping, so the next task does not preempt them again.
    let info = Arc::make_mut(nodes.get_mut(&node_id)?);
    for id in &victims.task_ids {
        if let Some(placed) = info.release(id) {
            if let Some(budget) = disruption_budgets.get_mut(placed.reservation.service_id.as_id())
                && budget.serving.remove(id)
            {
                budget.remaining = budget.remaining.saturating_sub(1);
            }
            info.insert_task(id, PlacedTask { active: false, ..placed });
        }
    }
    info.reserve(task.task_id, &search.requirements.reservation);

    Some(Preemption { node_id, victims: victims.task_ids })
}

/// Returns the tasks that must be preempted for one more task to fit, or `None` if those of lower
/// priority that `budgets` allow are not enough. Tries removals on `info`, and restores it
/// afterwards.
fn select_victims(
    info: &mut NodeInfo,
    search: &NodeSearch<'_>,
    priorities: &HashMap<IdBuf<Service>, i32>,
    budgets: &HashMap<IdBuf<Service>, DisruptionBudget>,
) -> Option<Victims> {
    let mut removed = release_stopping_tasks(info);

    let own_priority = priorities.get(search.group.service_id).copied().unwrap_or(0);
    let mut candidates = Vec::new();
    for (id, placed) in &info.tasks {
        let priority = priorities.get(placed.reservation.service_id.as_id()).copied().unwrap_or(0);
        if priority < own_priority {
            let budget = budgets.get(placed.reservation.service_id.as_id());
            candidates.push((priority, id.as_id().to_owned(), budget));
        }
    }
    candidates.sort_unstable_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));

    // Remove tasks, lowest priority first, until the new one fits.
    let mut released: Vec<(i32, IdBuf<Task>, PlacedTask)> = Vec::new();
    for (priority, id, budget) in candidates {
        if fits(search, info) {
            break;
        }
        if budget.is_none_or(|budget| budget.allows(&id, released.iter().map(|(_, id, _)| id)))
            && let Some(placed) = info.release(&id)
        {
            released.push((priority, id, placed));
        }
    }
    let is_feasible = fits(search, info);

    // That may have been too many: a large task that was removed last can make the removal of a
    // small one unnecessary. Put back all that still leave enough space, highest priority first.
    let mut victims = Victims::default();
    for (priority, id, placed) in released.into_iter().rev() {
        info.insert_task(&id, placed);
        if is_feasible && !fits(search, info) {
            removed.extend(info.release(&id).map(|placed| (id.clone(), placed)));
            victims.highest_priority = victims.highest_priority.max(Some(priority));
            victims.task_ids.push(id);
        }
    }

    for (id, placed) in removed {
        info.insert_task(&id, placed);
    }
    is_feasible.then_some(victims)
}

fn fits(search: &NodeSearch<'_>, info: &NodeInfo) -> bool {
    search.requirements.first_failed(info).is_none()
}

/// Removes the tasks that are already stopping from the node, and returns them with their IDs.
fn release_stopping_tasks(info: &mut NodeInfo) -> Vec<(IdBuf<Task>, PlacedTask)> {
    let stopping = info.tasks.iter().filter(|(_, placed)| !placed.active);
    let ids: Vec<IdBuf<Task>> = stopping.map(|(id, _)| id.as_id().to_owned()).collect();
    ids.into_iter().filter_map(|id| Some((id.clone(), info.release(&id)?))).collect()
}

#[cfg(test)]
mod tests;
