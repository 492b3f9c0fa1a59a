//! Rejects writes that grow the cluster state while the leader's disk is full. The remaining space
//! is reserved for removals and essential records.

use swarm_access::error::ApiError;
use swarm_api::service_spec::Mode;
use swarm_api::{Node, Service};
use swarm_raft_store::{Transaction, View};

use crate::context::ControlContext;

/// Permitted growth in bytes. Draining a node or scaling a service to zero slightly enlarges the
/// object but frees much more space.
const GROWTH_ALLOWANCE: usize = 4 << 10;

impl ControlContext {
    /// Rejects a transaction that adds data or replicas if disk space is insufficient.
    pub(crate) fn check_growth(&self, tx: &Transaction) -> Result<(), ApiError> {
        let adds_replicas = tx.changes::<Service>().any(|change| match change {
            (Some(before), Some(after)) => replicas(after) > replicas(before),
            (None, Some(_)) => true,
            (_, None) => false,
        });

        if adds_replicas || tx.grows_store(GROWTH_ALLOWANCE) {
            self.check_disk_space(tx.view())
        } else {
            Ok(())
        }
    }

    fn check_disk_space(&self, view: &View) -> Result<(), ApiError> {
        let Err(shortage) = self.managers.check_disk_space() else { return Ok(()) };

        let leader = self.managers.members().into_iter().find(|m| m.is_leader);
        let node = leader.and_then(|m| view.get::<Node>(&m.member.node_id));
        let location = match node {
            Some(node) => format!("manager {}", node.hostname()),
            None => "the leader".to_owned(),
        };

        let message =
            format!("{}; existing objects can still be removed", shortage.with_location(&location));
        Err(ApiError::InsufficientSpace(message))
    }
}

/// Returns the desired number of concurrent tasks, or 0 for global modes.
fn replicas(service: &Service) -> u64 {
    match service.mode() {
        Mode::Replicated(mode) => mode.replicas,
        Mode::ReplicatedJob(mode) => mode.max_concurrent,
        Mode::Global(_) | Mode::GlobalJob(_) => 0,
    }
}
