//! Transfers leadership when the leader cannot serve: its disk is full, or its clock is so far from
//! that of most managers that certificates fail. The successor always has free disk space, so the
//! two reasons cannot pass the role back and forth.

use std::time::Duration;

use swarm_api::Node;
use swarm_api::disk_pressure::Level;
use swarm_api::id::{Id, IdBuf};
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_dispatcher::Dispatcher;
use swarm_raft_store::{Change, Member, Replica, View};

/// Interval between checks. On a full disk, writes fail until the next one, and must resume within
/// five seconds.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between attempts to transfer. Nodes report their disk space at the same interval.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Checks the disk and the clock of the leader.
pub struct LeadershipTransfer {
    pub replica: Replica,
    pub dispatcher: Dispatcher,
}

impl LeadershipTransfer {
    /// Transfers leadership to one of `candidates` that has free disk space.
    async fn transfer(&self, candidates: &[IdBuf<Node>], reason: &str) {
        let view = self.replica.store().view();
        let transfer = self.replica.transfer_leadership_to(|manager: &Member| {
            candidates.contains(&manager.node_id) && has_disk_space(&view, &manager.node_id)
        });
        match transfer.await {
            Ok(()) => tracing::warn!(reason, "transferred leadership"),
            // There may be no other manager, and the reason is already reported as a problem.
            Err(error) => tracing::debug!(reason, %error, "failed to transfer leadership"),
        }
    }

    fn voters(&self) -> Vec<IdBuf<Node>> {
        let members = self.replica.members().into_iter();
        members.filter(|state| state.is_voter).map(|state| state.member.node_id).collect()
    }
}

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
        let voters = self.voters();
        if let Err(reason) = self.replica.check_disk_space() {
            self.transfer(&voters, &reason.to_string()).await;
            return Ok(Next::after(RETRY_INTERVAL));
        }

        // Workers have no say, because they may lie about their time.
        let candidates = self.dispatcher.voters_with_better_clock(&voters);
        if candidates.is_empty() {
            return Ok(Next::after(CHECK_INTERVAL));
        }

        let reason = "this clock differs from that of most managers by more than a day";
        self.transfer(&candidates, reason).await;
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
