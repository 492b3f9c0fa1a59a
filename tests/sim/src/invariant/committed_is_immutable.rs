//! Committed entries never change: no replica commits a different entry at the same index, or
//! truncates its log below its commit index.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct CommittedIsImmutable {
    /// Term and digest by index.
    entries: BTreeMap<u64, (u64, u64)>,
}

impl Invariant for CommittedIsImmutable {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        let Some((_, commit_index)) = obs.status.committed else { return Ok(()) };
        let host_number = obs.host + 1;

        if obs.status.last.is_none_or(|(_, last)| last < commit_index) {
            let last = obs.status.last;
            return Err(format!(
                "committed is immutable: n{host_number} has commit index {commit_index}, but its \
                 last log entry is {last:?}"
            ));
        }

        let previous_commit = obs.previous.status.committed.map_or(0, |(_, index)| index);
        let first_new = obs.new_entries.first().map_or(u64::MAX, |entry| entry.index);
        let from = first_new.min(previous_commit + 1);

        for entry in obs.log().iter().filter(|e| e.index >= from && e.index <= commit_index) {
            let current = (entry.term, entry.digest);
            let recorded = *self.entries.entry(entry.index).or_insert(current);
            if recorded != current {
                return Err(format!(
                    "committed is immutable: index {} was committed with term {}, but has a \
                     different entry on n{host_number} with term {}",
                    entry.index, recorded.0, entry.term
                ));
            }
        }
        Ok(())
    }
}
