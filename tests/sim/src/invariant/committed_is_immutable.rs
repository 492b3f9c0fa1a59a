//! Committed entries never change: no replica commits a different entry at the same index, or truncates its log below
//! its commit index.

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
        let name = obs.host + 1;
        if obs.status.last.is_none_or(|(_, last)| last < commit_index) {
            let last = obs.status.last;
            return Err(format!(
                "committed is immutable: n{name} has commit index {commit_index}, but its last \
                 log entry is {last:?}"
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
                    "committed is immutable: index {} was committed with term {}, but has a \
                     different entry on n{name} with term {}",
                    entry.index, first.0, entry.term
                ));
            }
        }
        Ok(())
    }
}
