//! Leases of singletons: how long a node may run them after it was last heard, and from when on another may. The answers to
//! heartbeats carry them, and `reconcile` waits until they end before it lets another node run the singleton.

use std::time::Duration;

use swarm_api::{Task, TaskState};
use swarm_raft_store::View;

use crate::raft::managers::Managers;

/// Length of a lease, from a heartbeat on: another manager has time to take over and to be found.
pub(crate) const DURATION: Duration = Duration::from_secs(15);
/// Added before another node may run the singleton: clocks drift, and ending a container takes time.
pub(crate) const SKEW: Duration = Duration::from_secs(2);

/// A node with a lease sends heartbeats at least this often, so that two answers may get lost before its lease ends.
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// Whether the node has singletons.
pub(crate) fn is_needed(view: &View, node_id: &str) -> bool {
    view.tasks_of_node(node_id).any(needs_lease)
}

/// The lease of a node that has just been heard and needs one; `None` if a majority does not say that this manager leads:
/// another one may have declared the node down.
pub(crate) async fn grant(managers: &Managers, node_id: &str) -> Option<Duration> {
    match managers.read_barrier().await {
        Ok(()) => Some(DURATION),
        Err(error) => {
            tracing::warn!(node = node_id, %error, "could not renew the lease of its singletons");
            None
        }
    }
}

/// Whether the task is one that needs a lease while it runs.
pub(crate) fn is_singleton(task: &Task) -> bool {
    task.spec.as_ref().is_some_and(|s| s.singleton)
}

fn needs_lease(task: &Task) -> bool {
    is_singleton(task) && (TaskState::Assigned..=TaskState::Running).contains(&task.state())
}
