//! This node's view of its assigned tasks and networks, for requests served without contacting a
//! manager.

use std::sync::Arc;

use swarm_api::{Network, NetworkAssignment, Task};
use tokio::sync::{broadcast, watch};

use crate::assignment::Assignments;
use crate::tasks::status_queue::{StatusChange, StatusQueue};

/// Tasks assigned to this node and their networks. Clones share the same state.
#[derive(Clone)]
pub struct LocalState {
    pub(crate) status_queue: StatusQueue,
    pub(crate) assignments: watch::Receiver<Option<Arc<Assignments>>>,
}

impl LocalState {
    /// Returns the tasks with their latest status.
    pub fn tasks(&self) -> Vec<Arc<Task>> {
        self.status_queue.tasks()
    }

    /// Subscribes to task status changes.
    pub fn subscribe_changes(&self) -> broadcast::Receiver<StatusChange> {
        self.status_queue.subscribe_changes()
    }

    /// Returns the tasks' networks. Empty until the daemon has received assignments from a manager.
    pub fn networks(&self) -> Vec<Network> {
        let Some(assignments) = self.assignments.borrow().clone() else { return Vec::new() };
        assignments.networks.values().map(|network| to_network(network)).collect()
    }
}

fn to_network(assigned: &NetworkAssignment) -> Network {
    let assigned = assigned.clone();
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
}
