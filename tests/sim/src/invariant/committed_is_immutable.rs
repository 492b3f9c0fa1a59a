//! What was committed stays: no replica ever knows another entry to be committed in its place, and
//! none cuts its log back behind what it knows to be committed.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct CommittedIsImmutable {
    /// Index to term and content.
    entries: BTreeMap<u64, (u64, u64)>,
}

impl Invariant for CommittedIsImmutable {
    fn observe(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        let Some((_, commit_index)) = obs.status.committed else { return Ok(()) };
        let name = obs.host + 1;
        if obs.status.last.is_none_or(|(_, last)| last < commit_index) {
            let last = obs.status.last;
            return Err(format!(
                "committed is immutable: n{name} knows {commit_index} to be committed, but its log ends \
                 at {last:?}"
            ));
        }
        let before = obs.before.status.committed.map_or(0, |(_, index)| index);
        let first_new = obs.new_entries.first().map_or(u64::MAX, |entry| entry.index);
        let from = first_new.min(before + 1);
        for entry in obs.log().iter().filter(|e| e.index >= from && e.index <= commit_index) {
            let current = (entry.term, entry.digest);
            let first = *self.entries.entry(entry.index).or_insert(current);
            if first != current {
                return Err(format!(
                    "committed is immutable: index {} was committed in term {}, but n{name} has \
                     it of term {}",
                    entry.index, first.0, entry.term
                ));
            }
        }
        Ok(())
    }
}
