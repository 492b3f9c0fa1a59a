//! Log behavior on a full disk. New entries must fit in the preallocated space, and part of that
//! space is reserved for critical writes.

use std::sync::atomic::Ordering;

use super::Log;

/// Maximum ratio of database size to total entry size.
const SPACE_AMPLIFICATION: u64 = 3;
/// Bytes reserved for critical writes while the disk is full.
const HEADROOM_BYTES: u64 = 1 << 20;

impl Log {
    /// Returns whether more entries can be accepted. `writable_bytes` is `None` unless the disk is
    /// full, and otherwise the space that can still be written. On a full disk, the log must leave
    /// space for votes and the purge marker.
    pub(crate) fn has_capacity(&self, writable_bytes: Option<u64>) -> bool {
        let Ok(backend) = self.0.backend() else { return true };
        if backend.is_waiting_for_space() {
            return false;
        }
        let Some(writable_bytes) = writable_bytes else { return true };

        // Without preallocation, the remaining free space is all that the log can grow into.
        let free_bytes = if backend.preallocation_failed() { writable_bytes } else { 0 };
        fits(self.total_bytes(), backend.allocated_bytes(), free_bytes)
    }

    /// Returns the total entry size in bytes to retain while the disk is full.
    pub(crate) fn max_bytes_when_full(&self) -> u64 {
        let allocated = self.0.backend().map_or(0, |backend| backend.allocated_bytes());
        // Retain a quarter of the entry bytes that the allocation could hold, which leaves most of
        // it for new entries.
        let capacity = allocated / SPACE_AMPLIFICATION;
        (capacity / 4).max(HEADROOM_BYTES)
    }

    /// Aborts writes that are waiting for disk space, in preparation for closing the log.
    pub(crate) fn stop_waiting_for_space(&self) {
        self.0.closing.store(true, Ordering::Release);
        if let Ok(backend) = self.0.backend() {
            backend.set_wait_when_full(false);
        }
    }
}

/// Returns whether a log with `entry_bytes` of entries can grow within its `allocated` bytes plus
/// `free_bytes` of free disk space.
fn fits(entry_bytes: u64, allocated: u64, free_bytes: u64) -> bool {
    entry_bytes.saturating_mul(SPACE_AMPLIFICATION).saturating_add(HEADROOM_BYTES)
        <= allocated.saturating_add(free_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_shared_space_without_preallocation() {
        let small = 600 << 10;
        assert!(!fits(small, small, 0), "no space should remain for a vote");
        assert!(fits(small, small, 32 << 20), "node reserve should provide space");
        assert!(fits(small, 64 << 20, 0), "preallocation should provide space");
    }
}
