//! Resolves a fork: members that have applied different histories, because one of them was reverted
//! while another was away.
//!
//! Raft would let the side with the higher term win. That can be the one member that returns, and
//! the others would then give up their stores, and with them the quorum. Members of different
//! histories therefore ignore each other's messages, and the side that lacks a majority gives up.

use super::consensus::Consensus;
use super::log::divergence::Divergence;
use super::peers::Peers;
use super::wire::PeerStatus;
use crate::quorum::quorum;

/// The reason for ignoring a message.
#[derive(Debug, thiserror::Error)]
#[error("the managers have different histories, as after a revert to a snapshot")]
pub(crate) struct Forked;

impl Peers {
    /// Fails if the sender of `status` has another history, and records that.
    pub(super) fn check_history(&self, status: &PeerStatus) -> Result<(), Forked> {
        // A member that is many terms behind cannot tell, and relies on the other side.
        let view = self.publisher.view();
        let is_forked = status.has_rejected_history
            || status.terms.as_ref().is_some_and(|terms| view.has_forked_from(terms));
        if !is_forked {
            return Ok(());
        }

        if self.state().forked.insert(status.raft_id) {
            tracing::warn!(peer = status.raft_id, "ignoring a manager that has another history");
        }
        Err(Forked)
    }
}

impl Consensus {
    /// Abandons the log if a majority of the voters has another history.
    pub(super) fn resolve_fork(&self) {
        let mut forked = self.peers.state().forked.clone();
        if forked.is_empty() {
            return;
        }

        let voters: Vec<u64> = self.metrics().membership_config.voter_ids().collect();
        forked.retain(|raft_id| voters.contains(raft_id));
        if forked.len() >= quorum(voters.len()) {
            self.peers.log.abandon(Divergence::Follower);
        }
    }
}
