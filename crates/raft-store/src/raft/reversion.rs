//! Keeps a member safe whose disk has returned to an earlier image. Pure.
//!
//! Raft relies on each member remembering its vote and the entries that it has acknowledged. After
//! a revert, only its peers remember. Every message therefore carries the sender's [`Progress`] and
//! the highest progress that the sender has seen of the recipient. A member that is behind what a
//! peer has seen of it keeps the promises of its former self: see [`Promises`].

use super::LogId;

/// The vote term and the end of the log of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) term: u64,
    pub(crate) last: Option<LogId>,
}

impl Progress {
    /// Omits a last entry of an earlier term. The leader may replace such an entry, but it never
    /// removes one that it wrote.
    pub(crate) fn irrevocable(self) -> Self {
        Self { last: self.last.filter(|last| last.leader_id.term == self.term), ..self }
    }

    /// Returns the higher value of each field.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self { term: self.term.max(other.term), last: self.last.max(other.last) }
    }

    /// Returns whether an intact disk cannot have gone from `seen` to this state.
    fn is_behind(self, seen: Self) -> bool {
        let seen = seen.irrevocable();
        self.term < seen.term || (self.term == seen.term && self.last < seen.last)
    }
}

/// The limits that a member observes after it has lost a part of its state. They have no effect
/// once a leader has restored that state, so they are never lifted.
#[derive(Debug, Default)]
pub(crate) struct Promises {
    /// The progress before the revert, or `None` if no revert is known.
    lost: Option<Progress>,
    /// The end of the longest log of all members, if all of them have reported theirs.
    longest_log: Option<Option<LogId>>,
}

impl Promises {
    /// Compares the `current` progress with what a peer has `seen`. Returns whether this reveals a
    /// revert for the first time.
    pub(crate) fn compare(&mut self, current: Progress, seen: Progress) -> bool {
        if !current.is_behind(seen) {
            return false;
        }

        let previous = self.lost.replace(self.lost.unwrap_or_default().merge(seen));
        previous.is_none()
    }

    /// Records the end of the longest log in the group, or `None` if a member did not respond.
    pub(crate) fn set_longest_log(&mut self, longest_log: Option<Option<LogId>>) {
        self.longest_log = longest_log;
    }

    /// Returns the highest term in which this member may have cast a vote that it has forgotten.
    pub(crate) fn forgotten_term(&self) -> Option<u64> {
        self.lost.map(|lost| lost.term)
    }

    /// Returns whether this member may help to elect a candidate whose log ends at `last`, which
    /// can be itself.
    pub(crate) fn accepts_log(&self, last: Option<LogId>) -> bool {
        let Some(lost) = self.lost else { return true };

        // If a reverted leader had entries that reached no other member, no candidate can have
        // them, and waiting for one would leave the group without a leader.
        let required = self.longest_log.map_or(lost.last, |longest| longest.min(lost.last));
        last >= required
    }

    /// Returns whether this member may vote in `term` for a candidate whose log ends at `last`.
    pub(crate) fn allows_vote(&self, term: u64, last: Option<LogId>) -> bool {
        self.forgotten_term().is_none_or(|forgotten| term > forgotten) && self.accepts_log(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::wire::LogIdRecord;

    fn entry(term: u64, index: u64) -> Option<LogId> {
        Some(LogIdRecord { term, index }.into())
    }

    fn progress(term: u64, last: Option<LogId>) -> Progress {
        Progress { term, last }
    }

    #[test]
    fn lost_vote_or_entry_is_a_revert() {
        let seen = progress(5, entry(5, 20));
        assert!(progress(4, entry(4, 30)).is_behind(seen));
        assert!(progress(5, entry(5, 19)).is_behind(seen));
        assert!(!seen.is_behind(seen));
    }

    #[test]
    fn entries_that_a_later_leader_has_removed_are_no_revert() {
        assert!(!progress(6, entry(5, 10)).is_behind(progress(5, entry(5, 20))));
        assert!(!progress(6, entry(5, 10)).is_behind(progress(6, entry(5, 20))));
    }

    #[test]
    fn reverted_member_votes_as_if_it_remembered() {
        let mut promises = Promises::default();
        assert!(promises.allows_vote(5, entry(4, 10)));

        assert!(promises.compare(progress(4, entry(4, 10)), progress(5, entry(5, 20))));
        assert!(!promises.allows_vote(5, entry(5, 20)), "it may have voted in this term");
        assert!(!promises.allows_vote(6, entry(5, 19)), "it may have acknowledged entry 20");
        assert!(promises.allows_vote(6, entry(5, 20)));
    }

    #[test]
    fn entries_that_no_member_has_do_not_block_elections() {
        let mut promises = Promises::default();
        promises.compare(progress(4, entry(4, 10)), progress(5, entry(5, 20)));

        promises.set_longest_log(Some(entry(5, 18)));
        assert!(promises.allows_vote(6, entry(5, 18)));
        assert!(!promises.allows_vote(6, entry(5, 17)));
    }
}
