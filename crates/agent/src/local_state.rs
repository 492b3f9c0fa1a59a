//! What this node has to do, as it knows by itself: for whoever asks here and not at the managers.

use std::sync::Arc;

use swarm_api::{Network, Task};
use tokio::sync::{broadcast, watch};

use crate::assignment::Assignments;
use crate::tasks::report::{StatusChange, StatusQueue};

/// The tasks of this node and their networks. Clones share them.
#[derive(Clone)]
pub struct LocalState {
    pub(crate) reports: StatusQueue,
    pub(crate) assignments: watch::Receiver<Option<Arc<Assignments>>>,
}

impl LocalState {
    /// The tasks, each with its newest status.
    pub fn tasks(&self) -> Vec<Arc<Task>> {
        self.reports.tasks()
    }

    /// Changes of their states from now on.
    pub fn changes(&self) -> broadcast::Receiver<StatusChange> {
        self.reports.changes()
    }

    /// The networks that they are in; none until a manager has told them to this daemon.
    pub fn networks(&self) -> Vec<Network> {
        let assignments = self.assignments.borrow().clone();
        let assigned = assignments.iter().flat_map(|assigned| assigned.networks.values());
        let network = |assigned: &Arc<_>| {
            let assigned = swarm_api::NetworkAssignment::clone(assigned);
            Network {
                id: assigned.id,
                spec: assigned.spec,
                vni: assigned.vni,
                subnet: assigned.subnet,
                gateway: assigned.gateway,
                extra_subnets: assigned.extra_subnets,
                subnet6: assigned.subnet6,
                gateway6: assigned.gateway6,
                ..Network::default()
            }
        };
        assigned.map(network).collect()
    }
}
