//! Follower-side handling of leader RPCs.

use std::pin::pin;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendResult};

use super::consensus::Consensus;
use super::{Types, Vote};
use crate::error::StoreError;

impl Consensus {
    /// Records contact from a leader. Heartbeats also carry the election timeout that the leader
    /// requests.
    pub(crate) fn record_contact(&self, vote: &Vote, timeout: Option<Duration>) {
        // Ignore leaders from earlier terms.
        if vote.leader_id.term >= self.raft.metrics().borrow_watched().current_term {
            self.timer.record_contact(timeout);
        }
    }

    /// Responds to a heartbeat as soon as the core has processed it. openraft only responds after
    /// all earlier entries are flushed, so slow disks would cause the leader to lose its followers.
    /// This response only acknowledges leadership and carries no log information.
    pub(crate) async fn handle_heartbeat(
        &self,
        heartbeat: AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, StoreError> {
        let vote = heartbeat.vote;
        let prev_log_id = heartbeat.prev_log_id;
        let mut response = pin!(self.raft.append_entries(heartbeat));

        // This query is queued after the heartbeat, so it completes after the heartbeat is
        // processed.
        let vote_matches = self.raft.with_raft_state(move |state| *state.vote_ref() == vote);
        let accepted = tokio::select! {
            biased;
            response = &mut response => return response.map_err(fatal),
            accepted = vote_matches => accepted.map_err(fatal)?,
        };

        // Prefer the core's response if it is ready, which it is for a rejected heartbeat.
        // Otherwise acknowledge an accepted heartbeat now, and wait for the core in any other case.
        tokio::select! {
            biased;
            response = &mut response => response.map_err(fatal),
            () = std::future::ready(()), if accepted => Ok(Ok(prev_log_id)),
        }
    }
}

fn fatal(error: impl std::fmt::Display) -> StoreError {
    StoreError::Fatal(error.to_string())
}
