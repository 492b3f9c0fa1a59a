//! Leadership transfer before a manager stops, which spares the cluster an election timeout.

use std::time::Duration;

use swarm_api::Node;
use swarm_raft_store::Member;

use super::Manager;

/// Maximum time to wait for another manager to take over.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

impl Manager {
    /// Transfers leadership to a manager whose host is not shutting down. Has no effect on a
    /// follower or the only manager.
    pub async fn hand_over_leadership(&self) {
        let replica = &self.0.replica;
        let is_leader = replica.watch_leadership().borrow().is_leader;
        if !is_leader || replica.members().len() < 2 {
            return;
        }

        let view = replica.store().view();
        let transfer = replica.transfer_leadership_to(|manager: &Member| {
            !view.get::<Node>(&manager.node_id).is_some_and(Node::is_shutting_down)
        });
        if let Ok(Err(error)) = tokio::time::timeout(TRANSFER_TIMEOUT, transfer).await {
            tracing::info!(%error, "failed to transfer leadership");
        }
    }
}
