//! Transfers leadership to a manager with free disk space when the leader's disk is full, so that
//! the cluster accepts writes again.

use std::time::Duration;

use swarm_api::Node;
use swarm_api::disk_pressure::Level;
use swarm_api::id::Id;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Member, Replica, View};

/// Interval between disk space checks. Writes fail until the next one, and must resume within five
/// seconds.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between attempts to transfer. Nodes report their disk space at the same interval.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Checks the disk of the leader.
pub struct LeadershipTransfer(pub Replica);

impl Controller for LeadershipTransfer {
    type Input = ();
    const NAME: &'static str = "leadership-transfer";

    fn is_relevant(_: &Change) -> bool {
        false
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    fn first_delay(&self, _: &str) -> Duration {
        CHECK_INTERVAL
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let Err(reason) = self.0.check_disk_space() else { return Ok(Next::after(CHECK_INTERVAL)) };

        let view = self.0.store().view();
        let transfer = self
            .0
            .transfer_leadership_to(|manager: &Member| has_disk_space(&view, &manager.node_id));
        match transfer.await {
            Ok(()) => {
                tracing::warn!(%reason, "transferred leadership to a manager with free disk space")
            }
            // There may be no other manager, and the full disk is already reported.
            Err(error) => tracing::debug!(%reason, %error, "failed to transfer leadership"),
        }
        Ok(Next::after(RETRY_INTERVAL))
    }
}

/// Returns whether the node has enough disk space. Assumed true if it has not reported any disk
/// status.
fn has_disk_space(view: &View, node_id: &Id<Node>) -> bool {
    let node = view.get::<Node>(node_id);
    let disk = node.and_then(|node| node.status.as_ref()?.disk.as_ref());
    disk.is_none_or(|disk| disk.level() < Level::Critical)
}
