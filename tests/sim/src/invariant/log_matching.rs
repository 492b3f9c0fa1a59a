//! If two logs contain an entry with the same index and term, they are identical up to that entry.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct LogMatching {
    /// Entry digest by index and term.
    digests: BTreeMap<(u64, u64), u64>,
    /// Term of the preceding entry, by index and term.
    previous_terms: BTreeMap<(u64, u64), u64>,
}

impl Invariant for LogMatching {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        for entry in obs.new_entries {
            let key = (entry.index, entry.term);
            if *self.digests.entry(key).or_insert(entry.digest) != entry.digest {
                return Err(format!(
                    "log matching: n{} has a conflicting entry at index {}, term {}",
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
                    "log matching: the entry before index {}, term {} has term {} on n{}, \
                     expected {expected}",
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
