//! Node selection for a task group: filtering and ranking. Shared by scheduling, explanation and
//! rebalancing so that their results are consistent.

use std::sync::Arc;

use swarm_api::time::UnixTime;
use swarm_api::{PlacementPreference, PlacementStrategy};

use crate::cluster::ClusterView;
use crate::filter::{Filter, Requirements};
use crate::group::TaskGroup;
use crate::node::NodeInfo;
use crate::ranking_cache::{BaseRank, Profile, Ranking};
use crate::reservation::Reservation;
use crate::spread::{Branch, NodeAccess, Rank};

/// Requirements and ranking parameters of a group.
pub(crate) struct NodeSearch<'g> {
    pub(crate) group: &'g TaskGroup<'g>,
    pub(crate) requirements: Requirements,
    now: UnixTime,
    /// Whether to prefer the most utilized node.
    binpack: bool,
}

impl<'g> NodeSearch<'g> {
    pub(crate) fn new(
        cluster: &ClusterView,
        group: &'g TaskGroup<'g>,
        now: UnixTime,
    ) -> NodeSearch<'g> {
        let reservation = Reservation::new(group.service_id, group.spec, group.ports);
        // Without reservations a node never fills up, so binpacking would put every task on one
        // node.
        let has_reservations = reservation.nano_cpus > 0 || reservation.memory_bytes > 0;
        let binpack = cluster.strategy == PlacementStrategy::Binpack && has_reservations;
        let requirements = Requirements::new(reservation, group.spec, &group.network_drivers);
        NodeSearch { group, requirements, now, binpack }
    }

    /// Returns whether the most utilized node is preferred.
    pub(crate) fn uses_binpack(&self) -> bool {
        self.binpack
    }

    /// Returns the number of recent failures of the spec on the node, or 0 if it is below the
    /// penalty threshold.
    pub(crate) fn recent_failures(&self, info: &NodeInfo) -> usize {
        info.recent_failures(self.group.service_id, self.group.spec_version, self.now)
    }

    /// Returns the node's rank for one more task, or `None` if the task does not fit.
    pub(crate) fn rank(&self, info: &NodeInfo, index: usize) -> Option<Rank> {
        if Filter::CAPACITY_FILTERS.into_iter().any(|filter| self.requirements.fails(filter, info))
        {
            return None;
        }

        let BaseRank { binpack_score, total_tasks, node_index } =
            BaseRank::new(info, index, self.binpack);
        let service_tasks = info.active_for_service(self.group.service_id);
        Some(Rank {
            failures: self.recent_failures(info),
            binpack_score,
            service_tasks,
            total_tasks,
            node_index,
        })
    }

    /// Returns the requirements that depend only on the node.
    pub(crate) fn profile(&self) -> Profile {
        let placement = self.group.spec.placement.as_ref();
        Profile {
            constraints: placement.map(|p| p.constraints.clone()).unwrap_or_default(),
            platforms: self.requirements.platforms.clone(),
            devices: self.requirements.devices.clone(),
            runtime: self.requirements.runtime.clone(),
            drivers: self.requirements.drivers.clone(),
            preferences: self.preferences().to_vec(),
            binpack: self.binpack,
        }
    }

    /// Builds the decision tree for the group's spread preferences from `ranking`.
    pub(crate) fn spread_tree<'r>(
        &self,
        cluster: &ClusterView,
        ranking: &'r Ranking,
    ) -> Branch<'r> {
        let mut leaf_task_counts = vec![0; ranking.leaves.len()];
        // With a single leaf, its task count does not affect the decision.
        if leaf_task_counts.len() > 1 {
            for (index, info) in cluster.nodes.values().enumerate() {
                leaf_task_counts[ranking.leaf_index(index)] +=
                    info.active_for_service(self.group.service_id);
            }
        }
        Branch::new(ranking, &leaf_task_counts)
    }

    /// Returns the indexes of up to `limit` eligible nodes, best first, without assigning a task.
    pub(crate) fn ranked_nodes(&self, cluster: &ClusterView, limit: usize) -> Vec<usize> {
        let ranking = Ranking::new(cluster.nodes.values(), &self.requirements, &self.profile());
        let mut tree = self.spread_tree(cluster, &ranking);
        let mut preview = Preview { search: self, infos: cluster.nodes.values().collect() };
        std::iter::from_fn(|| tree.assign(&mut preview)).take(limit).collect()
    }

    pub(crate) fn preferences(&self) -> &'g [PlacementPreference] {
        self.group.spec.placement.as_ref().map_or(&[], |p| &p.preferences)
    }
}

/// Visits each node once without modifying the cluster.
struct Preview<'a> {
    search: &'a NodeSearch<'a>,
    infos: Vec<&'a Arc<NodeInfo>>,
}

impl NodeAccess for Preview<'_> {
    fn rank(&self, index: usize) -> Option<Rank> {
        self.search.rank(self.infos[index], index)
    }

    fn assign(&mut self, _: usize) -> Option<Rank> {
        None
    }
}
