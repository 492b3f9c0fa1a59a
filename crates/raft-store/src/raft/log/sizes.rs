//! Entry size tracking, used to bound the disk usage of the log.

use std::collections::VecDeque;

/// Sizes in bytes of consecutive log entries, oldest first.
#[derive(Debug, Default)]
pub(super) struct EntrySizes {
    first_index: u64,
    sizes: VecDeque<usize>,
}

impl EntrySizes {
    /// Creates an empty list for a log that starts at `first_index`.
    pub(super) fn starting_at(first_index: u64) -> Self {
        Self { first_index, sizes: VecDeque::new() }
    }

    /// Returns the position of the entry `index` in `sizes`.
    fn offset(&self, index: u64) -> usize {
        usize::try_from(index.saturating_sub(self.first_index)).unwrap_or(usize::MAX)
    }

    /// Records an appended entry, discarding any entries at or after `index`.
    pub(super) fn push(&mut self, index: u64, size: usize) {
        self.truncate(index);
        self.sizes.push_back(size);
    }

    pub(super) fn truncate(&mut self, from: u64) {
        self.sizes.truncate(self.offset(from));
    }

    pub(super) fn purge(&mut self, last: u64) {
        let count = self.offset(last + 1).min(self.sizes.len());
        self.sizes.drain(..count);
        self.first_index = self.first_index.max(last + 1);
    }

    /// Returns the total size of the entries after `index`.
    pub(super) fn bytes_after(&self, index: Option<u64>) -> u64 {
        let skipped = index.map_or(0, |index| self.offset(index + 1));
        self.sizes.iter().skip(skipped).map(|size| *size as u64).sum()
    }

    /// Returns the index up to which entries must be purged to leave at most `bytes`, or `None` if
    /// the log already fits.
    pub(super) fn purge_index_to_fit(&self, bytes: u64) -> Option<u64> {
        // Keep the newest entries while they fit. The first that does not is the last to purge.
        let mut remaining = bytes;
        for (offset, size) in self.sizes.iter().enumerate().rev() {
            match remaining.checked_sub(*size as u64) {
                Some(new_remaining) => remaining = new_remaining,
                None => return Some(self.first_index + offset as u64),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracks_sizes_across_append_truncate_and_purge() {
        let mut sizes = EntrySizes::starting_at(5);
        (5..10).for_each(|index| sizes.push(index, 10));
        assert_eq!(
            (sizes.bytes_after(None), sizes.bytes_after(Some(7)), sizes.bytes_after(Some(9))),
            (50, 20, 0)
        );
        assert_eq!(
            (
                sizes.purge_index_to_fit(50),
                sizes.purge_index_to_fit(25),
                sizes.purge_index_to_fit(0)
            ),
            (None, Some(7), Some(9))
        );
        sizes.push(8, 1);
        assert_eq!(sizes.bytes_after(None), 31);
        sizes.purge(6);
        assert_eq!((sizes.bytes_after(None), sizes.purge_index_to_fit(10)), (11, Some(7)));
        sizes.truncate(8);
        assert_eq!(sizes.bytes_after(None), 10);
        sizes.purge(20);
        sizes.push(21, 3);
        assert_eq!((sizes.bytes_after(Some(20)), sizes.purge_index_to_fit(2)), (3, Some(21)));
    }
}
