//! A leader whose disk is full hands over to a manager that has room, so that users can change things again.

use std::time::Duration;

use swarm_api::Node;
use swarm_api::disk_pressure::Level;
use swarm_raft_store::{Member, Replica, Store, View};
use tokio_util::sync::CancellationToken;

/// How often the leader looks at its disk. Nodes say as often what theirs have left.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Runs on the leader until cancelled.
pub async fn run(replica: Replica, store: Store, cancel: CancellationToken) {
    while cancel.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
        let Err(reason) = replica.check_disk_space() else { continue };
        let view = store.view();
        let is_eligible = |manager: &Member| has_disk_space(&view, &manager.node_id);
        match cancel.run_until_cancelled(replica.transfer_leadership_to(is_eligible)).await {
            Some(Ok(())) => {
                tracing::warn!(%reason, "handed leadership over to a manager with room on its disk")
            }
            Some(Err(error)) => {
                tracing::debug!(%reason, %error, "no other manager could take over leadership")
            }
            None => {}
        }
    }
}

/// A node that never said anything of its disk has room, as far as is known.
fn has_disk_space(view: &View, node_id: &str) -> bool {
    let node = view.get::<Node>(node_id);
    let disk = node.and_then(|node| node.status.as_ref()?.disk.as_ref());
    disk.is_none_or(|disk| disk.level() < Level::Critical)
}
