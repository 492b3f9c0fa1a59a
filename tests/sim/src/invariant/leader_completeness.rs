//! An entry committed in a term is in the log of every leader of a later term.

use std::collections::{BTreeMap, BTreeSet};

use super::{Invariant, Observation};

#[derive(Default)]
pub struct LeaderCompleteness {
    /// By index: the entry's term, and the earliest term in which it was observed as committed.
    committed: BTreeMap<u64, (u64, u64)>,
    /// Terms for which the leader has been checked.
    checked_terms: BTreeSet<u64>,
}

impl Invariant for LeaderCompleteness {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        let term = obs.status.current_term;
        if obs.status.is_leader && self.checked_terms.insert(term) {
            self.check_leader_log(obs, term)?;
        }

        let Some((_, commit_index)) = obs.status.committed else { return Ok(()) };
        let previous_commit = obs.previous.status.committed.map_or(0, |(_, index)| index);
        for entry in
            obs.log().iter().filter(|e| e.index <= commit_index && e.index >= previous_commit)
        {
            let (_, commit_term) = self.committed.entry(entry.index).or_insert((entry.term, term));
            *commit_term = term.min(*commit_term);
        }
        Ok(())
    }
}

impl LeaderCompleteness {
    fn check_leader_log(&self, obs: &Observation<'_>, term: u64) -> Result<(), String> {
        let purged_index = obs.status.purged.map_or(0, |(_, index)| index);
        for (index, (entry_term, commit_term)) in &self.committed {
            let is_required = *commit_term < term && *index > purged_index;
            if is_required && obs.entry(*index).is_none_or(|entry| entry.term != *entry_term) {
                return Err(format!(
                    "leader completeness: n{} is leader of term {term} but is missing entry \
                     {index} of term {entry_term}, committed in term {commit_term}",
                    obs.host + 1
                ));
            }
        }
        Ok(())
    }
}
