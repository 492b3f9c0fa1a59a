//! Rebalancing of tasks after nodes join or recover. Every move improves the balance under the ordering that `schedule`
//! uses, so tasks are never moved back and rebalancing terminates.

use std::collections::BTreeMap;

use crate::cluster::ClusterView;
use crate::group::TaskGroup;
use crate::preference::label_path;
use crate::search::NodeSearch;

/// A proposed move of a task to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The task ID.
    pub task_id: String,
    /// The current node.
    pub from: String,
    /// The node that the scheduler would select now.
    pub to: String,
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
    /// Minimum difference in total task count at which two nodes are unbalanced. Values below 2 are treated as 2.
    pub min_task_difference: usize,
}

/// Returns the best moves for the tasks in `groups`. Each candidate must specify its current node, and is moved at most once.
pub fn rebalance(
    cluster: &mut ClusterView,
    groups: &[TaskGroup<'_>],
    now_ns: i64,
    limits: RebalanceLimits,
) -> Vec<Move> {
    let mut moves: Vec<Move> = Vec::new();
    let mut pending: Vec<&TaskGroup<'_>> = groups.iter().collect();
    while moves.len() < limits.max_moves && !pending.is_empty() {
        let mut find = |group: &TaskGroup<'_>| {
            best_move(cluster, group, now_ns, limits.min_task_difference.max(2), &moves)
        };
        let proposals: Vec<_> =
            pending.iter().filter_map(|group| Some((*group, find(group)?))).collect();
        let gain = |task_move: &Move| task_move.task_counts.0 - task_move.task_counts.1;
        // Pick the first of equal moves for determinism.
        let best = proposals.iter().min_by_key(|(_, m)| (m.imbalance, std::cmp::Reverse(gain(m))));
        let Some((group, task_move)) = best else { break };
        apply_move(cluster, group, task_move, now_ns);
        moves.push(task_move.clone());
        // Drop the groups that have no move. Moving the tasks of other groups only changes the total task counts, so it
        // is unlikely to create a move for them.
        pending = proposals.into_iter().map(|(group, _)| group).collect();
    }
    moves
}

fn apply_move(cluster: &mut ClusterView, group: &TaskGroup<'_>, task_move: &Move, now_ns: i64) {
    let search = NodeSearch::new(cluster, group, now_ns);
    cluster.release_task(&task_move.from, &task_move.task_id);
    if let Some(info) = cluster.node_mut(&task_move.to) {
        info.reserve(&task_move.task_id, &search.requirements.reservation);
    }
}

/// Returns the best move for a task of the group, if any.
fn best_move(
    cluster: &mut ClusterView,
    group: &TaskGroup<'_>,
    now_ns: i64,
    min_task_difference: usize,
    moved: &[Move],
) -> Option<Move> {
    let search = NodeSearch::new(cluster, group, now_ns);
    // Binpacking concentrates tasks on purpose.
    if search.uses_binpack() {
        return None;
    }
    let loads = Loads::new(cluster, &search);
    let (task, from) = group
        .tasks
        .iter()
        .filter_map(|task| Some((task.task_id, task.node_id?)))
        .filter(|(task_id, _)| moved.iter().all(|m| m.task_id != *task_id))
        .filter(|(_, node_id)| cluster.node(node_id).is_some())
        .max_by_key(|(task_id, node_id)| (loads.for_node(node_id), std::cmp::Reverse(*task_id)))?;
    let info = cluster.node_mut(from)?;
    let placed = info.release(task)?;
    let chosen = search.ranked_nodes(cluster, 1).pop();
    let to = chosen.and_then(|index| cluster.nodes.keys().nth(index)).map(|id| id.to_string());
    if let Some(info) = cluster.node_mut(from) {
        info.insert_task(task, placed);
    }
    let to = to.filter(|to| to != from)?;
    let is_penalized = cluster.node(&to).is_some_and(|info| search.recent_failures(info) > 0);
    let (imbalance, task_counts) =
        loads.reduced_imbalance(from, &to, min_task_difference).filter(|_| !is_penalized)?;
    Some(Move { task_id: task.to_owned(), from: from.to_owned(), to, imbalance, task_counts })
}

/// Load of each node in comparison order: the service's task count in each enclosing branch, the service's task count on
/// the node, and the node's total task count.
struct Loads {
    nodes: BTreeMap<String, (Vec<String>, Vec<usize>)>,
}

impl Loads {
    fn new(cluster: &ClusterView, search: &NodeSearch<'_>) -> Loads {
        let mut branches: BTreeMap<Vec<String>, usize> = BTreeMap::new();
        let paths: Vec<Vec<String>> = cluster
            .nodes
            .values()
            .map(|info| {
                let path = label_path(&info.node, search.preferences());
                path.into_iter().map(str::to_owned).collect()
            })
            .collect();
        let service_tasks = |id: &str| {
            cluster.node(id).map_or(0, |i| i.active_for_service(search.group.service_id))
        };
        for (id, path) in cluster.nodes.keys().zip(&paths) {
            for depth in 1..=path.len() {
                *branches.entry(path[..depth].to_vec()).or_default() += service_tasks(id);
            }
        }
        let load = |(id, path): (&std::sync::Arc<str>, Vec<String>)| {
            let branch = |depth: usize| branches.get(&path[..depth]).copied().unwrap_or(0);
            let mut counts: Vec<usize> = (1..=path.len()).map(branch).collect();
            counts.extend([
                service_tasks(id),
                cluster.node(id).map_or(0, |info| info.active_count()),
            ]);
            (id.to_string(), (path, counts))
        };
        Loads { nodes: cluster.nodes.keys().zip(paths).map(load).collect() }
    }

    fn for_node(&self, id: &str) -> Option<&[usize]> {
        self.nodes.get(id).map(|(_, counts)| counts.as_slice())
    }

    /// Returns the imbalance that moving one task would reduce. Returns `None` if the move has no benefit or worsens a
    /// higher-priority imbalance.
    fn reduced_imbalance(
        &self,
        from: &str,
        to: &str,
        min_task_difference: usize,
    ) -> Option<(Imbalance, (usize, usize))> {
        let ((from_path, source), (to_path, target)) = (self.nodes.get(from)?, self.nodes.get(to)?);
        for (level, (source, target)) in source.iter().zip(target).enumerate() {
            let (fixes, threshold) = match level {
                // A move within a branch does not change the branch's count.
                _ if level < from_path.len() && from_path[..=level] == to_path[..=level] => {
                    continue;
                }
                _ if level < from_path.len() => (Imbalance::SpreadBranches, 2),
                _ if level == from_path.len() => (Imbalance::ServiceTasks, 2),
                _ => (Imbalance::TotalTasks, min_task_difference),
            };
            match source.checked_sub(*target) {
                Some(excess) if excess >= threshold => return Some((fixes, (*source, *target))),
                // The move would only swap the counts, so the next level decides.
                Some(1) if fixes != Imbalance::TotalTasks => {}
                _ => return None,
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;
