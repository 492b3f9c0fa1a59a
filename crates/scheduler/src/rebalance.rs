//! Rebalancing of tasks after nodes join or recover. Every move improves the balance under the
//! ordering that `schedule` uses, so tasks are never moved back and rebalancing terminates.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{Node, Task};

use crate::cluster::ClusterView;
use crate::group::TaskGroup;
use crate::preference::label_path;
use crate::search::NodeSearch;

/// A proposed move of a task to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The task ID.
    pub task_id: IdBuf<Task>,
    /// The current node.
    pub from: IdBuf<Node>,
    /// The node that the scheduler would select now.
    pub to: IdBuf<Node>,
    /// The imbalance that the move reduces.
    pub imbalance: Imbalance,
    /// Task counts at the source and destination before the move.
    pub task_counts: (usize, usize),
}

/// Kind of imbalance, in order of decreasing priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Imbalance {
    /// The service's tasks are uneven across spread branches.
    SpreadBranches,
    /// The service's tasks are uneven across nodes.
    ServiceTasks,
    /// The total task counts are uneven across nodes.
    TotalTasks,
}

/// Limits for [`rebalance`].
#[derive(Clone, Copy, Debug)]
pub struct RebalanceLimits {
    /// Maximum number of moves per call.
    pub max_moves: usize,
    /// Minimum difference in total task count at which two nodes are unbalanced. Values below 2 are
    /// treated as 2.
    pub min_task_difference: usize,
}

/// Returns the best moves for the tasks in `groups`. Each candidate must specify its current node,
/// and is moved at most once.
pub fn rebalance(
    cluster: &mut ClusterView,
    groups: &[TaskGroup<'_>],
    now: UnixTime,
    limits: RebalanceLimits,
) -> Vec<Move> {
    let min_task_difference = limits.min_task_difference.max(2);
    let mut moves: Vec<Move> = Vec::new();
    let mut pending: Vec<&TaskGroup<'_>> = groups.iter().collect();

    while moves.len() < limits.max_moves && !pending.is_empty() {
        let mut proposals = Vec::new();
        for group in pending {
            if let Some(task_move) = best_move(cluster, group, now, min_task_difference, &moves) {
                proposals.push((group, task_move));
            }
        }

        // Prefer the most important imbalance, then the largest. The first of equal moves wins.
        let best = proposals.iter().min_by_key(|(_, task_move)| {
            let (source, destination) = task_move.task_counts;
            (task_move.imbalance, Reverse(source - destination))
        });
        let Some((group, task_move)) = best else { break };
        apply_move(cluster, group, task_move, now);
        moves.push(task_move.clone());

        // Drop the groups that have no move. Moving the tasks of other groups only changes the
        // total task counts, so it is unlikely to create a move for them.
        pending = proposals.into_iter().map(|(group, _)| group).collect();
    }
    moves
}

fn apply_move(cluster: &mut ClusterView, group: &TaskGroup<'_>, task_move: &Move, now: UnixTime) {
    let search = NodeSearch::new(cluster, group, now);
    cluster.release_task(&task_move.from, &task_move.task_id);
    if let Some(info) = cluster.node_mut(&task_move.to) {
        info.reserve(&task_move.task_id, &search.requirements.reservation);
    }
}

/// Returns the best move for a task of the group, if any.
fn best_move(
    cluster: &mut ClusterView,
    group: &TaskGroup<'_>,
    now: UnixTime,
    min_task_difference: usize,
    moved: &[Move],
) -> Option<Move> {
    let search = NodeSearch::new(cluster, group, now);
    // Binpacking concentrates tasks on purpose.
    if search.uses_binpack() {
        return None;
    }

    // Only a task on the most loaded node is considered.
    let loads = Loads::new(cluster, &search);
    let (task, from) = group
        .tasks
        .iter()
        .filter_map(|task| Some((task.task_id, task.node_id?)))
        .filter(|(task_id, _)| moved.iter().all(|m| m.task_id != *task_id))
        .filter(|(_, node_id)| cluster.node(node_id).is_some())
        .max_by_key(|(task_id, node_id)| (loads.for_node(node_id), Reverse(*task_id)))?;

    // Ask the scheduler where it would place the task if it were not running yet.
    let info = cluster.node_mut(from)?;
    let placed = info.release(task)?;
    let chosen = search.ranked_nodes(cluster, 1).pop();
    let to =
        chosen.and_then(|index| cluster.nodes.keys().nth(index)).map(|id| id.as_id().to_owned());
    if let Some(info) = cluster.node_mut(from) {
        info.insert_task(task, placed);
    }

    let to = to.filter(|to| *to != from)?;
    if cluster.node(&to).is_some_and(|info| search.recent_failures(info) > 0) {
        return None;
    }

    let (imbalance, task_counts) = loads.reduced_imbalance(from, &to, min_task_difference)?;
    Some(Move { task_id: task.to_owned(), from: from.to_owned(), to, imbalance, task_counts })
}

/// Load of each node, by node ID.
struct Loads {
    nodes: BTreeMap<IdBuf<Node>, Load>,
}

struct Load {
    /// The node's label value at each level of the spread preferences.
    path: Vec<String>,
    /// In comparison order: the service's task count in each enclosing branch, the service's task
    /// count on the node, and the node's total task count.
    counts: Vec<usize>,
}

impl Loads {
    fn new(cluster: &ClusterView, search: &NodeSearch<'_>) -> Loads {
        let service_id = search.group.service_id;
        let paths: Vec<Vec<&str>> = cluster
            .nodes
            .values()
            .map(|info| label_path(&info.node, search.preferences()))
            .collect();

        // A branch is identified by a prefix of the paths of its nodes.
        let mut tasks_by_branch: BTreeMap<&[&str], usize> = BTreeMap::new();
        for (info, path) in cluster.nodes.values().zip(&paths) {
            for depth in 1..=path.len() {
                *tasks_by_branch.entry(&path[..depth]).or_default() +=
                    info.active_for_service(service_id);
            }
        }

        let mut nodes = BTreeMap::new();
        for ((id, info), path) in cluster.nodes.iter().zip(&paths) {
            let mut counts: Vec<usize> =
                (1..=path.len()).map(|depth| tasks_by_branch[&path[..depth]]).collect();
            counts.push(info.active_for_service(service_id));
            counts.push(info.active_count());

            let path = path.iter().map(|value| (*value).to_owned()).collect();
            nodes.insert(id.as_id().to_owned(), Load { path, counts });
        }
        Loads { nodes }
    }

    fn for_node(&self, id: &Id<Node>) -> Option<&[usize]> {
        self.nodes.get(id).map(|load| load.counts.as_slice())
    }

    /// Returns the imbalance that moving one task would reduce. Returns `None` if the move has no
    /// benefit or worsens a higher-priority imbalance.
    fn reduced_imbalance(
        &self,
        from: &Id<Node>,
        to: &Id<Node>,
        min_task_difference: usize,
    ) -> Option<(Imbalance, (usize, usize))> {
        let from = self.nodes.get(from)?;
        let to = self.nodes.get(to)?;
        let branch_levels = from.path.len();

        for (level, (&source, &target)) in from.counts.iter().zip(&to.counts).enumerate() {
            // A move within a branch does not change the branch's count.
            if level < branch_levels && from.path[..=level] == to.path[..=level] {
                continue;
            }

            let (imbalance, threshold) = match level.cmp(&branch_levels) {
                Ordering::Less => (Imbalance::SpreadBranches, 2),
                Ordering::Equal => (Imbalance::ServiceTasks, 2),
                Ordering::Greater => (Imbalance::TotalTasks, min_task_difference),
            };
            match source.checked_sub(target) {
                Some(excess) if excess >= threshold => return Some((imbalance, (source, target))),
                // The move would only swap the counts, so the next level decides.
                Some(1) if imbalance != Imbalance::TotalTasks => {}
                _ => return None,
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;
