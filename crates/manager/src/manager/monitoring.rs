//! Metrics and problems of a manager.

use swarm_control::metrics::{Metrics, RaftMetrics};
use swarm_controller::Statuses;
use swarm_metrics::Metric;
use swarm_problem::{Depth, Kind, Problem};

use super::Manager;
use crate::feature::Scrape;

impl Manager {
    /// Collects cluster metrics. Takes time linear in the number of tasks and accesses the disk.
    pub fn metrics(&self) -> Metrics {
        let replica = &self.0.replica;
        let state = self.0.leader_state.borrow().clone();
        let usage = state.services().map(|services| services.dispatcher.usage().service_usage());
        let is_leader = usage.is_some();

        let members = replica.members();
        let reachable = members.iter().filter(|member| member.reachable).count() as u64;

        let raft = RaftMetrics {
            is_leader,
            members: members.len() as u64,
            reachable: is_leader.then_some(reachable),
            replica: replica.metrics(),
        };

        let view = replica.store().view();
        let mut metrics = Metrics::collect(&view, &usage.unwrap_or_default(), raft);
        metrics.controllers = self.0.controller_statuses.list();
        metrics
    }

    /// Collects the metrics of all features. Takes time linear in the number of objects.
    pub fn feature_metrics(&self) -> Vec<Metric> {
        let is_leader = self.0.leader_state.borrow().services().is_some();
        let scrape = Scrape { view: self.store().view(), now: self.0.clock.now(), is_leader };
        self.0.features.metrics(&scrape)
    }

    /// Returns the kinds of problems that the checks of the core and the features declare.
    pub fn problem_kinds(&self) -> Vec<(Kind, Depth)> {
        self.0.problems.checks.kinds()
    }

    /// Returns the problems of the cluster and its nodes, if this manager is the leader.
    pub async fn problems(&self) -> Option<Vec<Problem>> {
        self.0.problems.current(Depth::Checks).await
    }

    /// Returns the statuses of this manager's controllers.
    pub fn controller_statuses(&self) -> Statuses {
        self.0.controller_statuses.clone()
    }
}
