//! Metrics and problems of a manager.

use swarm_controller::Statuses;
use swarm_problem::{Depth, Problem};

use super::Manager;
use crate::control::metrics::{Metrics, RaftMetrics};

impl Manager {
    /// Collects cluster metrics. Takes time linear in the number of tasks and accesses the disk.
    pub fn metrics(&self) -> Metrics {
        let (replica, state) = (&self.0.replica, self.0.leader_state.borrow().clone());
        let usage = state.services().map(|s| s.dispatcher.usage().service_usage());
        let members = replica.members();
        let reachable = members.iter().filter(|member| member.reachable).count() as u64;
        let raft = RaftMetrics {
            is_leader: usage.is_some(),
            members: members.len() as u64,
            reachable: usage.is_some().then_some(reachable),
            replica: replica.metrics(),
        };
        let (view, now) = (replica.store().view(), self.0.clock.now_nanos());
        let mut metrics = Metrics::collect(&view, &usage.unwrap_or_default(), raft, now);
        metrics.admission.violations = self.0.admission.violation_counts();
        metrics.controllers = self.0.controller_statuses.list();
        if metrics.raft.is_leader {
            metrics.vulnerabilities = self.0.inventory.metrics(&view);
        }
        metrics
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
