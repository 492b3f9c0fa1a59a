//! Singleton leases, which bound how long a node may run singletons after its last heartbeat.
//! Heartbeat responses renew the lease, and the orchestrator waits for it to expire before starting
//! the singleton on another node.

use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::{Node, Task, TaskState, UpgradeState};
use swarm_orchestrator::lease::{LEASE_DURATION, duration_at, is_singleton};
use swarm_raft_store::View;

use crate::Shared;

/// Maximum heartbeat period for a lease holder. Two responses can be lost before the lease expires.
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// Returns whether the node has singleton tasks.
pub(crate) fn is_needed(view: &View, node_id: &Id<Node>) -> bool {
    view.tasks_by_node(node_id).any(needs_lease)
}

/// Only a running upgrade extends a lease, so that the long leases end within a known time after
/// it.
fn duration(shared: &Shared) -> Duration {
    let view = shared.store.view();
    let upgrade = view.cluster().and_then(|cluster| cluster.upgrade.as_ref());
    if upgrade.is_some_and(|upgrade| upgrade.state() == UpgradeState::Running) {
        duration_at(view.cluster(), shared.clock.now())
    } else {
        LEASE_DURATION
    }
}

/// Grants a lease in response to a heartbeat. Returns `None` if a quorum does not confirm
/// leadership, because another leader may have marked the node down.
pub(crate) async fn grant(shared: &Shared, node_id: &Id<Node>) -> Option<Duration> {
    match shared.managers.read_barrier().await {
        Ok(()) => Some(duration(shared)),
        Err(error) => {
            tracing::warn!(node = node_id.as_str(), %error, "failed to renew singleton lease");
            None
        }
    }
}

fn needs_lease(task: &Task) -> bool {
    is_singleton(task) && (TaskState::Assigned..=TaskState::Running).contains(&task.state())
}
