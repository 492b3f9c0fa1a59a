//! Assigns a task to the best eligible node, falling back to preemption of lower-priority tasks.

use std::sync::Arc;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Node, Task};

use crate::cluster::ClusterView;
use crate::group::{Candidate, Outcome};
use crate::preempt::preempt;
use crate::search::NodeSearch;
use crate::spread::{NodeAccess, Rank};

/// Assigns a task to the best eligible node, reserves its resources and returns the node ID.
pub(crate) fn assign_best(
    cluster: &mut ClusterView,
    search: &NodeSearch<'_>,
    task_id: &Id<Task>,
) -> Option<IdBuf<Node>> {
    let profile = search.profile();
    let ranking = cluster.rankings.take(&cluster.nodes, &search.requirements, &profile);
    let chosen =
        search.spread_tree(cluster, &ranking).assign(&mut Assigner { cluster, search, task_id });
    cluster.rankings.put_back(profile, ranking);

    chosen.map(|index| cluster.rankings.node_ids[index].as_id().to_owned())
}

/// Assigns one task to the node selected by the decision tree.
pub(crate) struct Assigner<'a> {
    pub(crate) cluster: &'a mut ClusterView,
    pub(crate) search: &'a NodeSearch<'a>,
    pub(crate) task_id: &'a Id<Task>,
}

impl NodeAccess for Assigner<'_> {
    fn rank(&self, index: usize) -> Option<Rank> {
        self.search.rank(self.cluster.nodes.at(index)?, index)
    }

    fn assign(&mut self, index: usize) -> Option<Rank> {
        let ClusterView { nodes, rankings, .. } = &mut *self.cluster;
        let info = Arc::make_mut(nodes.at_mut(index)?);
        info.reserve(self.task_id, &self.search.requirements.reservation);
        rankings.mark_changed(index);
        self.search.rank(info, index)
    }
}

/// Handles a task that fits on no node: preempts lower-priority tasks if possible, and otherwise
/// reports it as unschedulable with `reason`.
pub(crate) fn preempt_or_reject(
    cluster: &mut ClusterView,
    search: &NodeSearch<'_>,
    task: &Candidate<'_>,
    reason: impl FnOnce() -> String,
) -> Outcome {
    match preempt(cluster, search, task) {
        Some(preemption) => Outcome::Preempt(preemption),
        None => Outcome::Unschedulable(reason()),
    }
}
