//! Placement of tasks that take over from another one in their slot. Each is put beside its predecessor if that is asked for
//! and there is room; otherwise where there is room once the predecessor has stopped. So a new task has its node, and can be
//! prepared there, while the old one still runs.

use crate::assign::{assign_best, preempt_or};
use crate::cluster::ClusterView;
use crate::filter::summary;
use crate::group::{Candidate, Decision, Outcome, Predecessor};
use crate::search::Search;

/// Finds the node of one such task.
pub(crate) fn replace(
    cluster: &mut ClusterView,
    search: &Search<'_>,
    task: &Candidate<'_>,
    old: Predecessor<'_>,
) -> Decision {
    let decision = |outcome| Decision { task_id: task.task_id.to_owned(), outcome };
    let mut overlap_failure = String::new();
    if old.may_overlap {
        if let Some(node_id) = try_assign(cluster, search, task) {
            return decision(Outcome::Node(node_id));
        }
        overlap_failure = reasons(cluster, search, task);
    }
    let placed = cluster.update_node(old.node_id, |info| info.release(old.task_id)).flatten();
    let assigned = try_assign(cluster, search, task);
    let reason = if assigned.is_none() { reasons(cluster, search, task) } else { String::new() };
    if let Some(placed) = placed {
        cluster.update_node(old.node_id, |info| info.insert_task(old.task_id, placed));
    }
    decision(match assigned {
        Some(node_id) => Outcome::StopFirst { node_id, reason: overlap_failure },
        None => preempt_or(cluster, search, task, || format!("no suitable node ({reason})")),
    })
}

/// The task's own node if it has one, or else the best, if it has room.
fn try_assign(
    cluster: &mut ClusterView,
    search: &Search<'_>,
    task: &Candidate<'_>,
) -> Option<String> {
    let Some(node_id) = task.node_id else { return assign_best(cluster, search, task.task_id) };
    let needs = &search.needs;
    cluster.node(node_id).filter(|info| needs.first_failed(info).is_none())?;
    cluster.update_node(node_id, |info| info.reserve(task.task_id, &needs.demand))?;
    Some(node_id.to_owned())
}

/// What the filters say about the nodes that the task may go to.
fn reasons(cluster: &ClusterView, search: &Search<'_>, task: &Candidate<'_>) -> String {
    let is_allowed = |id: &str| task.node_id.is_none_or(|only| only == id);
    let nodes = cluster.nodes.iter().filter(|(id, _)| is_allowed(id));
    match summary(nodes.filter_map(|(_, info)| search.needs.first_failed(info))) {
        text if text.is_empty() => "its node is gone".to_owned(),
        text => text,
    }
}

#[cfg(test)]
mod tests;
