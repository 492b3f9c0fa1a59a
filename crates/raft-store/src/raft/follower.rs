//! What a follower makes of its leader's calls.

use std::pin::pin;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};

use super::consensus::Consensus;
use super::{Types, Vote};
use crate::error::StoreError;

impl Consensus {
    /// Takes note of a leader that has sent something; with a heartbeat, also of how patient it wants its followers to be.
    pub(crate) fn record_contact(&self, vote: &Vote, timeout: Option<Duration>) {
        // One that was replaced is no leader.
        if vote.leader_id.term >= self.raft.metrics().borrow_watched().current_term {
            self.timer.record_contact(timeout);
        }
    }

    /// Answers a heartbeat as soon as the core has taken it in. The library answers once all that came before is on disk: then
    /// a leader would lose its followers to slow disks. This answer says that the leader is followed, and nothing of the log.
    pub(crate) async fn handle_heartbeat(
        &self,
        heartbeat: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<Types>, StoreError> {
        let fatal = |error: &dyn std::fmt::Display| StoreError::Fatal(error.to_string());
        let vote = heartbeat.vote;
        let mut response = pin!(self.raft.append_entries(heartbeat));
        // Asked after the heartbeat was sent to the core, and so answered after it was taken in.
        let accepted = self.raft.with_raft_state(move |state| *state.vote_ref() == vote);
        let accepted = tokio::select! {
            biased;
            response = &mut response => return response.map_err(|error| fatal(&error)),
            accepted = accepted => accepted.map_err(|error| fatal(&error))?,
        };
        // What the core refuses, it refuses before it says whom it follows.
        tokio::select! {
            biased;
            response = &mut response => response.map_err(|error| fatal(&error)),
            () = std::future::ready(()), if accepted => Ok(AppendEntriesResponse::Success),
        }
    }
}
