//! A replica's term never decreases and it votes at most once per term, even across a power failure.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct MonotonicTerm {
    /// Last observed vote of each host: (term, candidate's Raft ID, whether the candidate is known to have won).
    votes: BTreeMap<usize, (u64, u64, bool)>,
}

impl Invariant for MonotonicTerm {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        let vote = (obs.status.vote_term, obs.status.voted_for, obs.status.vote_committed);
        let before = self.votes.insert(obs.host, vote).unwrap_or_default();
        let host_number = obs.host + 1;
        if vote.0 < before.0 {
            return Err(format!(
                "monotonic term: n{host_number} regressed from term {} to term {}",
                before.0, vote.0
            ));
        }
        // Following a leader elected by other replicas is not a second vote.
        let is_following = vote.2 && !before.2;
        if vote.0 == before.0 && before.1 != 0 && vote.1 != before.1 && !is_following {
            return Err(format!(
                "monotonic term: n{host_number} voted for {} and for {} in term {}",
                before.1, vote.1, vote.0
            ));
        }
        Ok(())
    }

    fn reset_host(&mut self, host: usize) {
        self.votes.remove(&host);
    }
}
