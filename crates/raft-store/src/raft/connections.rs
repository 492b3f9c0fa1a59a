//! Checks that the other members accept new connections.
//!
//! Raft keeps its connections open, and two followers exchange no messages at all. Neither a
//! stateful firewall nor a broken path between followers would otherwise show before the next
//! restart or election, when it costs the quorum. Each member sends its results in its status.

use std::collections::BTreeSet;

use futures::future::join_all;
use tokio::time::timeout;

use super::consensus::Consensus;
use crate::member::Member;

/// Interval between checks while all members accept connections, in base election timeouts. A busy
/// group gets more time for each attempt, but must not notice a fault several times later.
const CHECK_INTERVAL_FACTOR: u32 = 10;

impl Consensus {
    /// Keeps the set of the members that reject connections up to date. Never returns.
    pub(crate) async fn check_connections(&self) {
        let mut failed_before = BTreeSet::new();
        loop {
            // After a failure, check sooner, to confirm it or to notice the recovery.
            let factor = if failed_before.is_empty() { CHECK_INTERVAL_FACTOR } else { 1 };
            self.timer.sleep(self.timer.base_election_timeout() * factor).await;

            let mut members = self.group_members();
            members.retain(|member| member.raft_id != self.raft_id);
            let results = join_all(members.iter().map(|member| self.can_connect(member))).await;

            let mut failed = BTreeSet::new();
            for (member, is_connected) in members.iter().zip(results) {
                if !is_connected {
                    failed.insert(member.raft_id);
                }
            }

            // Lost packets or a pause of this process can explain one failure.
            self.peers.state().rejected_by = &failed & &failed_before;
            failed_before = failed;
        }
    }

    /// Returns whether `member` rejects new connections. An earlier result is confirmed first,
    /// because it may date from before the member's restart.
    pub(crate) async fn rejects_connections(&self, member: &Member) -> bool {
        let has_rejected = self.peers.state().rejected_by.contains(&member.raft_id);
        has_rejected && !self.can_connect(member).await
    }

    async fn can_connect(&self, member: &Member) -> bool {
        let attempt = self.peers.transport.can_connect(member);
        timeout(self.probe_timeout(), attempt).await.unwrap_or(false)
    }
}
