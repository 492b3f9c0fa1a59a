//! Database file with space preallocated beyond its end, so that it can grow after other files have
//! filled the disk. Once that space is exhausted, writes block instead of failing, because redb
//! never retries after an I/O error.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Bound;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use redb::backends::FileBackend;
use redb::{BackendError, DatabaseError, StorageBackend};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use swarm_disk::{DiskSpace, is_full as is_disk_full, with_reserved_space};

/// Desired preallocation in bytes. It is several times the log size that is allowed on a full disk.
const PREALLOCATE_BYTES: u64 = 64 << 20;
/// On a small disk, the preallocation is limited to the disk size divided by this number.
const PREALLOCATE_DIVISOR: u64 = 8;
/// Retry interval for writes on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Unit of `st_blocks`, regardless of the filesystem's block size.
const STAT_BLOCK_BYTES: u64 = 512;

/// Maximum time to wait for disk space while opening the database, which may write to repair it.
/// After the timeout, the daemon exits and the service manager restarts it, so it can be stopped
/// between attempts.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// Policy and status for writes on a full disk.
#[derive(Debug, Default)]
pub(super) struct FullDiskPolicy {
    /// Maximum wait per write, in milliseconds.
    max_wait_ms: AtomicU64,
    /// Whether a write is currently waiting for disk space.
    waiting: AtomicBool,
    /// Set if the filesystem did not preallocate the requested space.
    preallocation_failed: AtomicBool,
}

impl FullDiskPolicy {
    /// Returns the policy used while opening a database: writes wait for at most [`OPEN_TIMEOUT`].
    pub(super) fn for_open() -> Self {
        let max_wait_ms = u64::try_from(OPEN_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
        Self { max_wait_ms: max_wait_ms.into(), ..Self::default() }
    }

    pub(super) fn set_wait(&self, enabled: bool) {
        self.max_wait_ms.store(if enabled { u64::MAX } else { 0 }, Ordering::Release);
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Acquire)
    }

    pub(super) fn preallocation_failed(&self) -> bool {
        self.preallocation_failed.load(Ordering::Acquire)
    }

    /// Retries `write` until disk space is available. Returns the disk-full error once the maximum
    /// wait has elapsed.
    fn retry_write(
        &self,
        path: &Path,
        mut write: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        let start = Instant::now();
        loop {
            let result = with_reserved_space(path, &mut write);
            // The limit is read again each time, because `set_wait` can end the wait.
            let max_wait = Duration::from_millis(self.max_wait_ms.load(Ordering::Acquire));
            let waiting = result.as_ref().is_err_and(is_disk_full) && start.elapsed() < max_wait;
            let was_waiting = self.waiting.swap(waiting, Ordering::AcqRel);
            if waiting != was_waiting {
                tracing::warn!(path = %path.display(), waiting,
                    "raft log write is waiting for disk space");
            }

            if !waiting {
                return result;
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }
}

#[derive(Debug)]
pub(super) struct PreallocatedFile {
    backend: FileBackend,
    /// Second handle to the same file, for `fallocate`. The backend does not expose its own.
    file: File,
    path: PathBuf,
    full_disk: Arc<FullDiskPolicy>,
}

impl PreallocatedFile {
    /// Opens the file, creating it if it does not exist.
    pub(super) fn open(path: &Path, full_disk: Arc<FullDiskPolicy>) -> Result<Self, DatabaseError> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(false).open(path)?;
        let backend = FileBackend::new(file.try_clone()?);
        let opened = Self { backend, file, path: path.to_owned(), full_disk };
        let previous_bytes = 0;
        opened.preallocate(previous_bytes);
        Ok(opened)
    }

    /// Preallocates space for the file. Takes at most half of the free space, so that other files
    /// can still be written, but may always grow back to `previous_bytes`, its allocation before a
    /// truncation.
    fn preallocate(&self, previous_bytes: u64) {
        let Ok(space) = DiskSpace::measure(&self.path) else { return };
        let allocated = allocated_bytes(&self.path);
        let desired = PREALLOCATE_BYTES.min(space.total_bytes / PREALLOCATE_DIVISOR);
        let allowed = previous_bytes.max(allocated + space.free_bytes / 2);
        let mut target = desired.min(allowed);

        // If the space is not available after all, try again with half the size.
        while target > allocated_bytes(&self.path) {
            match fallocate(&self.file, FallocateFlags::KEEP_SIZE, 0, target) {
                Err(Errno::NOSPC | Errno::DQUOT) => target /= 2,
                // Some filesystems do not support `fallocate`, and some silently ignore it.
                _ => break,
            }
        }

        let failed = target > allocated_bytes(&self.path);
        self.full_disk.preallocation_failed.store(failed, Ordering::Release);
    }
}

/// Returns the number of bytes allocated to the file.
pub(super) fn allocated_bytes(path: &Path) -> u64 {
    path.metadata().map_or(0, |file| file.blocks().saturating_mul(STAT_BLOCK_BYTES))
}

impl StorageBackend for PreallocatedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.backend.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        // Setting the same length would release the preallocated space to other files.
        if self.backend.len()? == len {
            return Ok(());
        }

        let previous_bytes = allocated_bytes(&self.path);
        self.full_disk.retry_write(&self.path, || Ok(self.backend.set_len(len)?))?;
        // Truncation releases the space beyond the end of the file.
        self.preallocate(previous_bytes);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.full_disk.retry_write(&self.path, || Ok(self.backend.write(offset, data)?))?)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.backend.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.backend.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.query_lock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a write that succeeds on the third attempt.
    fn write_with_retries(full_disk: &FullDiskPolicy) -> io::Result<()> {
        let mut attempts = 0;
        full_disk.retry_write(Path::new("/none"), || {
            attempts += 1;
            if attempts < 3 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        })
    }

    #[test]
    fn write_during_open_waits_for_disk_space() {
        write_with_retries(&FullDiskPolicy::for_open()).unwrap();
        assert!(write_with_retries(&FullDiskPolicy::default()).is_err());
    }
}
