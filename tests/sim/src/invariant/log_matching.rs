//! Entries of one index and term are equal in all logs, and so are those before them.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct LogMatching {
    /// Index and term to content.
    contents: BTreeMap<(u64, u64), u64>,
    /// Index and term to the term of the entry before.
    previous_terms: BTreeMap<(u64, u64), u64>,
}

impl Invariant for LogMatching {
    fn observe(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        for entry in obs.new_entries {
            let key = (entry.index, entry.term);
            if *self.contents.entry(key).or_insert(entry.digest) != entry.digest {
                return Err(format!(
                    "log matching: n{} has another entry at index {}, term {} than others",
                    obs.host + 1,
                    entry.index,
                    entry.term
                ));
            }
            let Some(previous) = entry.index.checked_sub(1).and_then(|index| obs.entry(index))
            else {
                continue;
            };
            let expected = *self.previous_terms.entry(key).or_insert(previous.term);
            if expected != previous.term {
                return Err(format!(
                    "log matching: before index {}, term {} comes term {} on n{}, but {expected} on \
                     others",
                    entry.index,
                    entry.term,
                    previous.term,
                    obs.host + 1
                ));
            }
        }
        Ok(())
    }
}
