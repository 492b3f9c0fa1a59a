//! Scheduling of replacement tasks. A replacement runs alongside its predecessor if overlap is requested and both fit;
//! otherwise it is assigned as if the predecessor had stopped. In both cases the node can prepare the new task while the
//! old one is still running.

use crate::assign::{assign_best, preempt_or_reject};
use crate::cluster::ClusterView;
use crate::filter::summarize_failures;
use crate::group::{Candidate, Decision, Outcome, Predecessor};
use crate::search::NodeSearch;

/// Schedules one replacement task.
pub(crate) fn schedule_replacement(
    cluster: &mut ClusterView,
    search: &NodeSearch<'_>,
    task: &Candidate<'_>,
    old: Predecessor<'_>,
) -> Decision {
    let decision = |outcome| Decision { task_id: task.task_id.to_owned(), outcome };
    let mut overlap_failure = String::new();
    if old.may_overlap {
        if let Some(node_id) = try_assign(cluster, search, task) {
            return decision(Outcome::Assigned(node_id));
        }
        overlap_failure = summarize_candidates(cluster, search, task);
    }
    let placed = cluster.update_node_tasks(old.node_id, |info| info.release(old.task_id)).flatten();
    let assigned = try_assign(cluster, search, task);
    let reason = if assigned.is_none() {
        summarize_candidates(cluster, search, task)
    } else {
        String::new()
    };
    if let Some(placed) = placed {
        cluster.update_node_tasks(old.node_id, |info| info.insert_task(old.task_id, placed));
    }
    decision(match assigned {
        Some(node_id) => Outcome::StopFirst { node_id, reason: overlap_failure },
        None => preempt_or_reject(cluster, search, task, || format!("no suitable node ({reason})")),
    })
}

/// Assigns the task to its preassigned node, or otherwise to the best node. Returns `None` if it does not fit.
fn try_assign(
    cluster: &mut ClusterView,
    search: &NodeSearch<'_>,
    task: &Candidate<'_>,
) -> Option<String> {
    let Some(node_id) = task.node_id else { return assign_best(cluster, search, task.task_id) };
    let requirements = &search.requirements;
    cluster.node(node_id).filter(|info| requirements.first_failed(info).is_none())?;
    cluster
        .update_node_tasks(node_id, |info| info.reserve(task.task_id, &requirements.reservation))?;
    Some(node_id.to_owned())
}

/// Summarizes the failed filters of the task's candidate nodes.
fn summarize_candidates(
    cluster: &ClusterView,
    search: &NodeSearch<'_>,
    task: &Candidate<'_>,
) -> String {
    let is_allowed = |id: &str| task.node_id.is_none_or(|preassigned| preassigned == id);
    let nodes = cluster.nodes.iter().filter(|(id, _)| is_allowed(id));
    match summarize_failures(nodes.filter_map(|(_, info)| search.requirements.first_failed(info))) {
        text if text.is_empty() => "assigned node no longer exists".to_owned(),
        text => text,
    }
}

#[cfg(test)]
mod tests;
