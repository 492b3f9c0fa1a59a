//! What the log does when its disk is full: it takes in only what it has room of its own for, and keeps
//! some of that back for what must go on.

use std::sync::atomic::Ordering;

use super::Log;

/// The database takes up to so many times what its entries weigh.
const SPACE_AMPLIFICATION: u64 = 3;
/// Disk that no entry is written to while others have filled the rest.
const HEADROOM_BYTES: u64 = 1 << 20;

impl Log {
    /// Whether it can take in more entries. While the disk is full, and only these bytes of it are within reach, it takes only
    /// so many that what must go on can still be written: votes, and what the log is cut to.
    pub(crate) fn has_capacity(&self, writable: Option<u64>) -> bool {
        let Ok(backend) = self.0.backend() else { return true };
        let shared = writable.filter(|_| backend.preallocation_failed()).unwrap_or(0);
        let entries_fit = || fits(self.bytes_after(None), backend.allocated_bytes(), shared);
        !backend.is_waiting() && (writable.is_none() || entries_fit())
    }

    /// Bytes of entries that are few enough to be kept while the disk is full.
    pub(crate) fn max_bytes_when_full(&self) -> u64 {
        let allocated = self.0.backend().map_or(0, |backend| backend.allocated_bytes());
        (allocated / (4 * SPACE_AMPLIFICATION)).max(HEADROOM_BYTES)
    }

    /// What cannot be written for want of room is given up: the log is to be closed.
    pub(crate) fn stop_waiting(&self) {
        self.0.closing.store(true, Ordering::Release);
        if let Ok(backend) = self.0.backend() {
            backend.set_wait_when_full(false);
        }
    }
}

/// Whether a log with so many bytes of entries may have more, on a disk where it owns some bytes and shares others.
fn fits(entry_bytes: u64, allocated: u64, shared: u64) -> bool {
    entry_bytes.saturating_mul(SPACE_AMPLIFICATION).saturating_add(HEADROOM_BYTES)
        <= allocated.saturating_add(shared)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_shared_space_without_preallocation() {
        let small = 600 << 10;
        assert!(!fits(small, small, 0), "nothing is left for a vote");
        assert!(fits(small, small, 32 << 20), "there is a reserve of the node");
        assert!(fits(small, 64 << 20, 0), "it has room of its own");
    }
}
