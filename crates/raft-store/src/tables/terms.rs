//! The terms through which a state has passed. They outlast the log, and show whether a version
//! that another node has seen is part of this state's history.
//!
//! Raft's term number does not show that: managers that were reverted to a snapshot use the same
//! numbers again, often at the same indexes. A term is therefore identified by its first index and
//! by the checksum of its first command, which contains the time of day.

use std::sync::Arc;

use prost::Message;

/// Maximum number of retained terms. Each election adds one.
const MAX_TERMS: usize = 4096;
/// Maximum number of terms in [`RecentTerms`], which every Raft message carries.
const MAX_RECENT_TERMS: usize = 16;

/// An applied log entry, and the term to which it belongs.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Position {
    /// Log index of the entry.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// Log index of the first entry of the term, or 0 if unknown.
    #[prost(uint64, tag = "2")]
    pub term_start: u64,
    /// CRC-32 of the first command of the term, if one has been applied.
    #[prost(fixed32, optional, tag = "3")]
    pub term_checksum: Option<u32>,
}

/// A term, as stored in snapshots. See [`Position`] for the fields.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Term {
    #[prost(uint64, tag = "1")]
    start: u64,
    #[prost(fixed32, optional, tag = "2")]
    checksum: Option<u32>,
}

/// The end of a history.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RecentTerms {
    /// Log index of the last applied entry.
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(message, repeated, tag = "2")]
    terms: Vec<Term>,
}

/// The retained terms, oldest first and without gaps. Cloning is cheap.
#[derive(Clone, Default)]
pub(crate) struct Terms(Arc<Vec<Term>>);

impl From<Vec<Term>> for Terms {
    fn from(terms: Vec<Term>) -> Self {
        Self(Arc::new(terms))
    }
}

impl Terms {
    pub(crate) fn to_vec(&self) -> Vec<Term> {
        self.0.to_vec()
    }

    /// Appends a term whose first entry has the index `start`.
    pub(crate) fn begin(&mut self, start: u64) {
        let terms = Arc::make_mut(&mut self.0);
        if terms.len() >= MAX_TERMS {
            terms.remove(0);
        }
        terms.push(Term { start, checksum: None });
    }

    /// Returns whether the next command is the first of the current term.
    pub(crate) fn needs_checksum(&self) -> bool {
        self.0.last().is_some_and(|term| term.checksum.is_none())
    }

    pub(crate) fn set_checksum(&mut self, first_command: &[u8]) {
        if let Some(term) = Arc::make_mut(&mut self.0).last_mut() {
            term.checksum = Some(crc32fast::hash(first_command));
        }
    }

    /// Returns the position of `index`, which must have been applied.
    pub(crate) fn position(&self, index: u64) -> Position {
        position_in(&self.0, index)
    }

    /// Returns the last terms. `version` is the index of the last applied entry.
    pub(crate) fn recent(&self, version: u64) -> RecentTerms {
        let first = self.0.len().saturating_sub(MAX_RECENT_TERMS);
        RecentTerms { version, terms: self.0[first..].to_vec() }
    }

    /// Like [`Self::contradict`], but also detects a history that is longer by some terms.
    pub(crate) fn have_forked_from(&self, version: u64, other: &RecentTerms) -> bool {
        let last_shared = version.min(other.version);
        self.contradict(version, position_in(&other.terms, last_shared))
    }

    /// Returns whether `other` is from another history than these terms, which end at `version`.
    /// A position that is merely later, or older than all retained terms, is no contradiction.
    pub(crate) fn contradict(&self, version: u64, other: Position) -> bool {
        // Compare the terms at the last index that both sides have applied.
        let own = self.position(other.index.min(version));
        if own.term_start == 0 || other.term_start == 0 || other.term_start > version {
            return false;
        }

        let checksums = own.term_checksum.zip(other.term_checksum);
        own.term_start != other.term_start || checksums.is_some_and(|(own, other)| own != other)
    }
}

fn position_in(terms: &[Term], index: u64) -> Position {
    let term = terms.iter().rfind(|term| term.start <= index).copied().unwrap_or_default();
    Position { index, term_start: term.start, term_checksum: term.checksum }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a history from the start and the first command of each term.
    fn history(terms: &[(u64, &str)]) -> Terms {
        let mut history = Terms::default();
        for (start, command) in terms {
            history.begin(*start);
            history.set_checksum(command.as_bytes());
        }
        history
    }

    #[test]
    fn versions_of_one_history_never_contradict_each_other() {
        let mut versions = Vec::new();
        let mut terms = Terms::default();
        for index in 0..20_u64 {
            if [3, 4, 9, 15].contains(&index) {
                terms.begin(index);
            } else if terms.needs_checksum() {
                terms.set_checksum(&index.to_be_bytes());
            }
            versions.push((index, terms.clone()));
        }

        for (version, own) in &versions {
            for (index, other) in &versions {
                assert!(!own.contradict(*version, other.position(*index)), "{version}, {index}");
                assert!(!own.have_forked_from(*version, &other.recent(*index)));
            }
        }
    }

    #[test]
    fn lost_entries_are_detected_after_later_terms() {
        let own = history(&[(1, "a"), (10, "b"), (20, "c")]);

        let longer_term = history(&[(1, "a")]);
        assert!(!own.contradict(99, longer_term.position(9)));
        assert!(own.contradict(99, longer_term.position(10)));

        let lost_term = history(&[(1, "a"), (12, "x")]);
        assert!(own.contradict(99, lost_term.position(13)));

        let repeated_term = history(&[(1, "a"), (10, "x")]);
        assert!(own.contradict(99, repeated_term.position(11)));
    }

    #[test]
    fn both_sides_detect_a_fork() {
        let short = history(&[(1, "a"), (10, "b")]);
        let long = history(&[(1, "a"), (10, "x"), (50, "y")]);

        assert!(short.have_forked_from(15, &long.recent(60)));
        assert!(long.have_forked_from(60, &short.recent(15)));
    }

    #[test]
    fn evicted_term_is_no_contradiction() {
        let mut terms = history(&[(1, "a")]);
        let old = terms.position(5);
        for start in (10..).take(MAX_TERMS) {
            terms.begin(start);
        }

        assert_eq!(terms.to_vec().len(), MAX_TERMS);
        assert!(!terms.contradict(u64::MAX, old));
    }
}
