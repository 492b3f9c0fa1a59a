//! Singleton leases, which bound how long a node may run singletons after its last heartbeat. Heartbeat responses renew
//! the lease, and `reconcile` waits for it to expire before starting the singleton on another node.

use std::time::Duration;

use swarm_api::{Task, TaskState};
use swarm_raft_store::View;

use crate::raft::managers::Managers;

/// Lease duration, measured from a heartbeat. Long enough to elect and discover a new leader.
pub(crate) const LEASE_DURATION: Duration = Duration::from_secs(15);
/// Extra delay before another node may run the singleton, to allow for clock drift and container shutdown.
pub(crate) const EXPIRY_MARGIN: Duration = Duration::from_secs(2);

/// Maximum heartbeat period for a lease holder. Two responses can be lost before the lease expires.
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// Returns whether the node has singleton tasks.
pub(crate) fn is_needed(view: &View, node_id: &str) -> bool {
    view.tasks_by_node(node_id).any(needs_lease)
}

/// Grants a lease in response to a heartbeat. Returns `None` if a quorum does not confirm leadership, because another
/// leader may have marked the node down.
pub(crate) async fn grant(managers: &Managers, node_id: &str) -> Option<Duration> {
    match managers.read_barrier().await {
        Ok(()) => Some(LEASE_DURATION),
        Err(error) => {
            tracing::warn!(node = node_id, %error, "failed to renew singleton lease");
            None
        }
    }
}

/// Returns whether the task needs a lease while it runs.
pub(crate) fn is_singleton(task: &Task) -> bool {
    task.spec.as_ref().is_some_and(|s| s.singleton)
}

fn needs_lease(task: &Task) -> bool {
    is_singleton(task) && (TaskState::Assigned..=TaskState::Running).contains(&task.state())
}
