//! Log inspection for simulations.

use std::hash::{DefaultHasher, Hash, Hasher};

use openraft::EntryPayload;

use super::Log;
use crate::raft::{Entry, LogId, Vote};

/// Log positions and the current vote.
pub(crate) struct LogPositions {
    pub(crate) vote: Option<Vote>,
    pub(crate) last_log_id: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) committed: Option<LogId>,
}

impl Log {
    pub(crate) fn positions(&self) -> LogPositions {
        let tail = self.0.tail();
        LogPositions {
            vote: tail.vote,
            last_log_id: tail.last_log_id,
            purged: tail.purged,
            committed: tail.committed,
        }
    }

    /// Returns the log ID and content digest of each cached entry starting at `index`.
    pub(crate) fn entries_from(&self, index: u64) -> Vec<(LogId, u64)> {
        let tail = self.0.tail();
        tail.entries.range(index..).map(|(_, entry)| (entry.log_id, digest(entry))).collect()
    }
}

fn digest(entry: &Entry) -> u64 {
    let mut hasher = DefaultHasher::new();
    match &entry.payload {
        EntryPayload::Blank => 0_u8.hash(&mut hasher),
        EntryPayload::Normal(command) => command.0.hash(&mut hasher),
        EntryPayload::Membership(membership) => format!("{membership:?}").hash(&mut hasher),
    }
    hasher.finish()
}
