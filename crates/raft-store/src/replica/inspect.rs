//! Inspection of a replica's log, Raft core and tables, for simulations.

use super::Replica;
use crate::raft::LogId;
use crate::raft::consensus::is_elected;

/// Term and index of an entry.
type LogPosition = (u64, u64);

/// Summary of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntrySummary {
    /// Term in which the entry was proposed.
    pub term: u64,
    /// Log index.
    pub index: u64,
    /// Hash of the entry content.
    pub digest: u64,
}

/// Internal state of a replica. Positions are `(term, index)` pairs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// Raft ID of the replica.
    pub raft_id: u64,
    /// Term of the persisted vote.
    pub vote_term: u64,
    /// Member that received the vote in that term.
    pub voted_for: u64,
    /// Whether that member is known to have won the election.
    pub vote_committed: bool,
    /// Whether this replica was elected and has not observed a later election.
    pub is_leader: bool,
    /// Current term of the Raft core.
    pub current_term: u64,
    /// Last log entry.
    pub last: Option<LogPosition>,
    /// Last purged entry.
    pub purged: Option<LogPosition>,
    /// Last entry known to be committed.
    pub committed: Option<LogPosition>,
    /// Last applied entry.
    pub applied: Option<LogPosition>,
    /// Voter sets. Contains two sets during joint consensus.
    pub voters: Vec<Vec<u64>>,
}

fn log_position(log_id: LogId) -> LogPosition {
    (log_id.leader_id.term, log_id.index)
}

impl Replica {
    /// Returns the current status, or `None` if the replica has no Raft ID yet.
    pub fn status(&self) -> Option<ReplicaStatus> {
        let consensus = self.0.consensus.get()?;
        let metrics = consensus.metrics();
        let positions = self.0.log.positions();
        let configs = metrics.membership_config.membership().get_joint_config();
        Some(ReplicaStatus {
            raft_id: consensus.raft_id,
            vote_term: positions.vote.map_or(0, |vote| vote.leader_id.term),
            voted_for: positions.vote.map_or(0, |vote| vote.leader_id.voted_for),
            vote_committed: positions.vote.is_some_and(|vote| vote.committed),
            is_leader: is_elected(&metrics),
            current_term: metrics.current_term,
            last: positions.last_log_id.map(log_position),
            purged: positions.purged.map(log_position),
            committed: positions.committed.map(log_position),
            applied: metrics.last_applied.map(log_position),
            voters: configs.iter().map(|set| set.iter().copied().collect()).collect(),
        })
    }

    /// Returns the cached log entries starting at `index`.
    pub fn entries_from(&self, index: u64) -> Vec<EntrySummary> {
        let entries = self.0.log.entries_from(index).into_iter();
        entries
            .map(|(log_id, digest)| EntrySummary {
                term: log_id.leader_id.term,
                index: log_id.index,
                digest,
            })
            .collect()
    }
}
