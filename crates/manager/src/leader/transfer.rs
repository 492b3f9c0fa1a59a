//! Transfers leadership to a manager with free disk space when the leader's disk is full, so that the cluster accepts
//! writes again.

use std::time::Duration;

use swarm_api::Node;
use swarm_api::disk_pressure::Level;
use swarm_raft_store::{Member, Replica, Store, View};
use tokio_util::sync::CancellationToken;

/// Interval between disk space checks. Nodes report their disk space at the same interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Runs on the leader until canceled.
pub async fn run(replica: Replica, store: Store, cancel: CancellationToken) {
    while cancel.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
        let Err(reason) = replica.check_disk_space() else { continue };
        let view = store.view();
        let is_eligible = |manager: &Member| has_disk_space(&view, &manager.node_id);
        match cancel.run_until_cancelled(replica.transfer_leadership_to(is_eligible)).await {
            Some(Ok(())) => {
                tracing::warn!(%reason, "transferred leadership to a manager with free disk space")
            }
            Some(Err(error)) => {
                tracing::debug!(%reason, %error, "failed to transfer leadership")
            }
            None => {}
        }
    }
}

/// Returns whether the node has enough disk space. Assumed true if it has not reported any disk status.
fn has_disk_space(view: &View, node_id: &str) -> bool {
    let node = view.get::<Node>(node_id);
    let disk = node.and_then(|node| node.status.as_ref()?.disk.as_ref());
    disk.is_none_or(|disk| disk.level() < Level::Critical)
}
