//! Finds the manifest for a platform below indexes that may be nested. The caller loads the
//! documents, so that pulls and transfers between nodes select the same image. Performs no I/O.

use super::{Descriptor, Index, Platform};
use crate::digest;
use crate::error::{ImageError, Limit, Result};

/// Maximum number of documents that a search loads below the first index.
pub(crate) const MAX_SEARCHED_DOCUMENTS: usize = 16;

/// Depth-first search through the entries that match a platform.
pub(crate) struct ManifestSearch<'a> {
    /// Name of the image, for errors.
    name: &'a str,
    target: &'a Platform,
    /// Entries to try. The last one is next.
    pending: Vec<Descriptor>,
    visited: usize,
}

impl<'a> ManifestSearch<'a> {
    pub(crate) fn new(name: &'a str, target: &'a Platform) -> Self {
        Self { name, target, pending: Vec::new(), visited: 0 }
    }

    /// Returns the entry to load after `index`. If that is an index too, pass it to the next call.
    pub(crate) fn next_entry(&mut self, index: &Index) -> Result<Descriptor> {
        self.visited += 1;
        if self.visited > MAX_SEARCHED_DOCUMENTS {
            let subject = format!("the number of nested indexes of {}", self.name);
            return Err(ImageError::LimitExceeded {
                subject,
                limit: Limit::Count(MAX_SEARCHED_DOCUMENTS as u64),
            });
        }

        let candidates = index.candidates(self.target).into_iter().take(MAX_SEARCHED_DOCUMENTS);
        self.pending.extend(candidates.rev().cloned());

        let Some(entry) = self.pending.pop() else {
            return Err(index.mismatch_error(self.name, self.target));
        };
        digest::hex_part(&entry.digest)?;
        Ok(entry)
    }
}
