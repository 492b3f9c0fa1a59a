//! Metrics and `doctor` findings of a manager.

use swarm_api::Finding;

use super::Manager;
use crate::control::metrics::{Metrics, RaftMetrics};
use crate::control::volume::health;
use crate::{auto_update, notify};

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

    /// Returns the cluster-wide problems if this manager is the leader, so that only one node reports them.
    pub fn findings(&self) -> Vec<Finding> {
        let is_leader = self.0.leader_state.borrow().services().is_some();
        let (view, now) = (self.0.replica.store().view(), self.0.clock.now_nanos());
        if !is_leader {
            return Vec::new();
        }
        [
            health::findings(&view, now),
            auto_update::findings(&view),
            crate::canary::findings(&view),
            crate::certificate::findings(&view, now),
            crate::control::route_status::findings(&view, now),
            notify::findings(&view),
            self.0.inventory.findings(&view),
            Vec::from_iter(crate::control::registry_content::collection::finding(&view)),
        ]
        .concat()
    }
}
