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

/// The last status of a member with another history.
#[derive(Clone, Copy)]
pub(super) struct ForkedPeer {
    has_leader: bool,
}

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

        let peer = ForkedPeer { has_leader: status.has_leader };
        if self.state().forked.insert(status.raft_id, peer).is_none() {
            tracing::warn!(peer = status.raft_id, "ignoring a manager that has another history");
        }
        Err(Forked)
    }
}

impl Consensus {
    /// Abandons the log if its history can never have a quorum again, and another one has a leader.
    pub(super) fn resolve_fork(&self) {
        // Without this condition, both halves of an even split would give up.
        let forked = self.peers.state().forked.clone();
        if !forked.values().any(|peer| peer.has_leader) {
            return;
        }

        // The lost writes can include a promotion or demotion, so the other side need not be a
        // majority of these voters.
        let voters: Vec<u64> = self.metrics().membership_config.voter_ids().collect();
        let remaining = voters.iter().filter(|raft_id| !forked.contains_key(raft_id)).count();
        if remaining < quorum(voters.len()) {
            self.peers.log.abandon(Divergence::Follower);
        }
    }
}
