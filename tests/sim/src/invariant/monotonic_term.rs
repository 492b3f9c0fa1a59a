//! A replica's term never decreases and it votes at most once per term, even across a power
//! failure.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct MonotonicTerm {
    /// Last observed vote of each host.
    votes: BTreeMap<usize, Vote>,
}

#[derive(Clone, Copy, Default)]
struct Vote {
    term: u64,
    /// Raft ID of the candidate, or 0 if there is none.
    candidate: u64,
    /// Whether the candidate is known to have won.
    has_won: bool,
}

impl Invariant for MonotonicTerm {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        let vote = Vote {
            term: obs.status.vote_term,
            candidate: obs.status.voted_for,
            has_won: obs.status.vote_committed,
        };
        let before = self.votes.insert(obs.host, vote).unwrap_or_default();
        let host_number = obs.host + 1;

        if vote.term < before.term {
            return Err(format!(
                "monotonic term: n{host_number} regressed from term {} to term {}",
                before.term, vote.term
            ));
        }

        // Following a leader elected by other replicas is not a second vote.
        let is_following = vote.has_won && !before.has_won;
        let has_changed = before.candidate != 0 && vote.candidate != before.candidate;
        if vote.term == before.term && has_changed && !is_following {
            return Err(format!(
                "monotonic term: n{host_number} voted for {} and for {} in term {}",
                before.candidate, vote.candidate, vote.term
            ));
        }
        Ok(())
    }

    fn reset_host(&mut self, host: usize) {
        self.votes.remove(&host);
    }
}
