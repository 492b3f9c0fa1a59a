//! A replica's term never goes back and it never votes twice in a term, not even after its power
//! failed.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct MonotonicTerm {
    /// Host to term, candidate and whether that one is known to have won.
    votes: BTreeMap<usize, (u64, u64, bool)>,
}

impl Invariant for MonotonicTerm {
    fn observe(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        let vote = (obs.status.term, obs.status.voted_for, obs.status.vote_committed);
        let before = self.votes.insert(obs.host, vote).unwrap_or_default();
        let name = obs.host + 1;
        if vote.0 < before.0 {
            return Err(format!(
                "monotonic term: n{name} was in term {} and is in term {} now",
                before.0, vote.0
            ));
        }
        // Following the one whom others elected is no vote.
        let follows = vote.2 && !before.2;
        if vote.0 == before.0 && before.1 != 0 && vote.1 != before.1 && !follows {
            return Err(format!(
                "monotonic term: n{name} voted for {} and for {} in term {}",
                before.1, vote.1, vote.0
            ));
        }
        Ok(())
    }

    fn reset_host(&mut self, host: usize) {
        self.votes.remove(&host);
    }
}
