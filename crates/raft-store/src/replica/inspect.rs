//! A look into a replica, for simulations: what its log, its core and its tables say.

use super::Replica;
use crate::raft::LogId;
use crate::raft::consensus::is_elected;

/// Term and index of an entry.
type LogPosition = (u64, u64);

/// An entry of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// Term in which it was proposed.
    pub term: u64,
    /// Its place in the log.
    pub index: u64,
    /// Differs if the content does.
    pub digest: u64,
}

/// What a replica says of itself. Places are term and index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// Its Raft id.
    pub raft_id: u64,
    /// Term of the vote on disk.
    pub term: u64,
    /// The member that it voted for in that term.
    pub voted_for: u64,
    /// Whether that one is known to have been elected.
    pub vote_committed: bool,
    /// Whether it was elected and knows of no later election.
    pub is_leader: bool,
    /// Term that its core is in.
    pub core_term: u64,
    /// Last entry of its log.
    pub last: Option<LogPosition>,
    /// Last entry that was purged from it.
    pub purged: Option<LogPosition>,
    /// Last entry that it knows to be committed.
    pub committed: Option<LogPosition>,
    /// Last entry that its tables hold.
    pub applied: Option<LogPosition>,
    /// The voters; two sets while they change.
    pub voters: Vec<Vec<u64>>,
}

fn log_position(log_id: LogId) -> LogPosition {
    (log_id.leader_id.term, log_id.index)
}

impl Replica {
    /// What it says of itself now; nothing before it has a Raft id.
    pub fn status(&self) -> Option<ReplicaStatus> {
        let consensus = self.0.consensus.get()?;
        let metrics = consensus.metrics();
        let positions = self.0.log.positions();
        let configs = metrics.membership_config.membership().get_joint_config();
        Some(ReplicaStatus {
            raft_id: consensus.raft_id,
            term: positions.vote.map_or(0, |vote| vote.leader_id.term),
            voted_for: positions.vote.map_or(0, |vote| vote.leader_id.voted_for),
            vote_committed: positions.vote.is_some_and(|vote| vote.committed),
            is_leader: is_elected(&metrics),
            core_term: metrics.current_term,
            last: positions.last.map(log_position),
            purged: positions.purged.map(log_position),
            committed: positions.committed.map(log_position),
            applied: metrics.last_applied.map(log_position),
            voters: configs.iter().map(|set| set.iter().copied().collect()).collect(),
        })
    }

    /// Entries of its log from this index on, so far as they are in memory.
    pub fn entries_from(&self, index: u64) -> Vec<Entry> {
        let entry = |(log_id, digest): (LogId, u64)| Entry {
            term: log_id.leader_id.term,
            index: log_id.index,
            digest,
        };
        self.0.log.entries_from(index).into_iter().map(entry).collect()
    }
}
