//! Scheduling of replacement tasks. A replacement runs alongside its predecessor if overlap is
//! requested and both fit; otherwise it is assigned as if the predecessor had stopped. In both
//! cases the node can prepare the new task while the old one is still running.

use swarm_api::Node;
use swarm_api::id::IdBuf;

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
    let task_id = task.task_id.to_owned();

    let mut overlap_failure = String::new();
    if old.may_overlap {
        if let Some(node_id) = try_assign(cluster, search, task) {
            return Decision { task_id, outcome: Outcome::Assigned(node_id) };
        }
        overlap_failure = summarize_candidates(cluster, search, task);
    }

    // Try without the predecessor. It is put back afterwards, because it is still running.
    let placed = cluster.update_node_tasks(old.node_id, |info| info.release(old.task_id)).flatten();
    let assigned = try_assign(cluster, search, task)
        .ok_or_else(|| summarize_candidates(cluster, search, task));
    if let Some(placed) = placed {
        cluster.update_node_tasks(old.node_id, |info| info.insert_task(old.task_id, placed));
    }

    let outcome = match assigned {
        Ok(node_id) => Outcome::StopFirst { node_id, reason: overlap_failure },
        Err(reason) => {
            preempt_or_reject(cluster, search, task, || format!("no suitable node ({reason})"))
        }
    };
    Decision { task_id, outcome }
}

/// Assigns the task to its preassigned node, or otherwise to the best node. Returns `None` if it
/// does not fit.
fn try_assign(
    cluster: &mut ClusterView,
    search: &NodeSearch<'_>,
    task: &Candidate<'_>,
) -> Option<IdBuf<Node>> {
    let Some(node_id) = task.node_id else { return assign_best(cluster, search, task.task_id) };

    let requirements = &search.requirements;
    if requirements.first_failed(cluster.node(node_id)?).is_some() {
        return None;
    }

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
    let nodes = cluster.nodes.iter().filter(|(id, _)| task.allows_node(id));
    let summary =
        summarize_failures(nodes.filter_map(|(_, info)| search.requirements.first_failed(info)));
    if summary.is_empty() { "assigned node no longer exists".to_owned() } else { summary }
}

#[cfg(test)]
mod tests;
