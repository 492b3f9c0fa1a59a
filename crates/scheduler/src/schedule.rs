//! Scheduling of task groups. Preassigned tasks, such as global service tasks, are only validated
//! against their node.

use swarm_api::Node;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;

use crate::assign::{Assigner, preempt_or_reject};
use crate::cluster::ClusterView;
use crate::filter::no_suitable_node_message;
use crate::group::{Candidate, Decision, Outcome, TaskGroup};
use crate::replace::schedule_replacement;
use crate::search::NodeSearch;

/// Schedules all tasks in `groups` and reserves their resources in `cluster`. Preassigned tasks and
/// replacements are handled first, followed by the remaining tasks in group order. `now` is the
/// current time, used to identify recent failures.
pub fn schedule(
    cluster: &mut ClusterView,
    groups: &[TaskGroup<'_>],
    now: UnixTime,
) -> Vec<Decision> {
    let searches: Vec<NodeSearch<'_>> =
        groups.iter().map(|group| NodeSearch::new(cluster, group, now)).collect();
    let mut decisions = Vec::with_capacity(groups.iter().map(|g| g.tasks.len()).sum());

    for search in &searches {
        for task in &search.group.tasks {
            if let Some(predecessor) = task.predecessor {
                decisions.push(schedule_replacement(cluster, search, task, predecessor));
            } else if let Some(node_id) = task.node_id {
                decisions.push(validate_preassigned(cluster, search, task, node_id));
            }
        }
    }

    for search in &searches {
        schedule_unassigned(cluster, search, &mut decisions);
    }
    decisions
}

fn validate_preassigned(
    cluster: &mut ClusterView,
    search: &NodeSearch<'_>,
    task: &Candidate<'_>,
    node_id: &Id<Node>,
) -> Decision {
    let requirements = &search.requirements;
    let outcome = match cluster.node_mut(node_id) {
        None => {
            Outcome::Unschedulable("no suitable node (assigned node no longer exists)".to_owned())
        }
        Some(info) => match requirements.first_failed(info) {
            Some(filter) => preempt_or_reject(cluster, search, task, || {
                no_suitable_node_message(std::iter::once(filter))
            }),
            None => {
                info.reserve(task.task_id, &requirements.reservation);
                Outcome::Assigned(node_id.to_owned())
            }
        },
    };
    Decision { task_id: task.task_id.to_owned(), outcome }
}

fn schedule_unassigned(
    cluster: &mut ClusterView,
    search: &NodeSearch<'_>,
    decisions: &mut Vec<Decision>,
) {
    let mut unassigned = search
        .group
        .tasks
        .iter()
        .filter(|task| task.node_id.is_none() && task.predecessor.is_none())
        .peekable();
    if unassigned.peek().is_none() {
        return;
    }

    let profile = search.profile();
    let ranking = cluster.rankings.take(&cluster.nodes, &search.requirements, &profile);
    let mut tree = search.spread_tree(cluster, &ranking);

    let mut unscheduled = Vec::new();
    for task in unassigned {
        match tree.assign(&mut Assigner { cluster, search, task_id: task.task_id }) {
            Some(index) => decisions.push(Decision {
                task_id: task.task_id.to_owned(),
                outcome: Outcome::Assigned(cluster.rankings.node_ids[index].as_id().to_owned()),
            }),
            None => unscheduled.push(task),
        }
    }
    cluster.rankings.put_back(profile, ranking);

    if unscheduled.is_empty() {
        return;
    }
    let reason = no_suitable_node_message(
        cluster.nodes.values().filter_map(|i| search.requirements.first_failed(i)),
    );
    for task in unscheduled {
        let outcome = preempt_or_reject(cluster, search, task, || reason.clone());
        decisions.push(Decision { task_id: task.task_id.to_owned(), outcome });
    }
}

#[cfg(test)]
mod tests;
