//! The version of the cluster state that a node has seen, with which it can reveal a revert of all
//! managers.

use crate::StateVersion;

impl StateVersion {
    /// Combines two versions from one dispatcher session, and therefore from one term. Heartbeat
    /// responses and assignments can overtake each other, so either may be the later one.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self {
            index: self.index.max(other.index),
            heartbeat_index: self.heartbeat_index.max(other.heartbeat_index),
            term_checksum: self.term_checksum.or(other.term_checksum),
            ..self
        }
    }
}
