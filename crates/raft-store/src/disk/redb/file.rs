//! The database's file. The disk behind its end belongs to it already, so that it can still grow when
//! others have filled the disk. When that is used up too, a write waits for room instead of failing:
//! what the database was told once to have failed it never tries again.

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
use swarm_disk::{DiskSpace, is_full, with_reserve};

/// The file has so much of the disk at least, or an eighth of a small disk: several times what the log
/// holds while the disk is full.
const PREALLOCATE_BYTES: u64 = 64 << 20;
const PREALLOCATE_DIVISOR: u64 = 8;
/// A write that waits looks again after this time.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A database that is opened may have to be repaired, which writes. It waits so long for room: then whoever supervises the
/// daemon tries again, and others may stop it meanwhile.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long writes wait for room, whether one does so now, and what the disk promises.
#[derive(Debug, Default)]
pub(super) struct FullDiskPolicy {
    // How long one write may wait, milliseconds.
    max_wait_ms: AtomicU64,
    waiting: AtomicBool,
    // The file system allocates nothing ahead.
    preallocation_failed: AtomicBool,
}

impl FullDiskPolicy {
    /// The limits while a database is opened: a write waits for room, but not for ever.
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

    /// Does `write` until the disk has had room for it. Without full_disk a full disk is an error.
    fn retry_write(
        &self,
        path: &Path,
        mut write: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        let start = Instant::now();
        let can_wait =
            || start.elapsed() < Duration::from_millis(self.max_wait_ms.load(Ordering::Acquire));
        loop {
            let result = with_reserve(path, &mut write);
            let waiting = result.as_ref().is_err_and(is_full) && can_wait();
            if self.waiting.swap(waiting, Ordering::AcqRel) != waiting {
                tracing::warn!(path = %path.display(), waiting, "the log waits for room on its disk");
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
    // A second handle of the same file.
    file: File,
    path: PathBuf,
    full_disk: Arc<FullDiskPolicy>,
}

impl PreallocatedFile {
    /// Opens an existing file, or begins an empty one.
    pub(super) fn open(path: &Path, full_disk: Arc<FullDiskPolicy>) -> Result<Self, DatabaseError> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(false).open(path)?;
        let backend = FileBackend::new(file.try_clone()?)?;
        let opened = Self { backend, file, path: path.to_owned(), full_disk };
        opened.preallocate(0);
        Ok(opened)
    }

    /// Takes as much of the disk as the file should have: of what is left there half at most, for others must write too, but
    /// for what it had.
    fn preallocate(&self, previous: u64) {
        let Ok(space) = DiskSpace::measure(&self.path) else { return };
        let allocated = allocated_bytes(&self.path);
        let target = PREALLOCATE_BYTES.min(space.total / PREALLOCATE_DIVISOR);
        let mut target = target.min(previous.max(allocated + space.free / 2));
        while target > allocated_bytes(&self.path) {
            match fallocate(&self.file, FallocateFlags::KEEP_SIZE, 0, target) {
                Err(Errno::NOSPC | Errno::DQUOT) => target /= 2,
                // Not every file system can do it, and some say so only by doing nothing.
                _ => break,
            }
        }
        let failed = target > allocated_bytes(&self.path);
        self.full_disk.preallocation_failed.store(failed, Ordering::Release);
    }
}

/// Bytes of the disk that are the file's.
pub(super) fn allocated_bytes(path: &Path) -> u64 {
    path.metadata().map_or(0, |file| file.blocks().saturating_mul(512))
}

impl StorageBackend for PreallocatedFile {
    fn len(&self) -> io::Result<u64> {
        self.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.backend.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        // To say so again would give back what is behind the end, and others are quick to take it.
        if self.backend.len()? == len {
            return Ok(());
        }
        let previous = allocated_bytes(&self.path);
        self.full_disk.retry_write(&self.path, || self.backend.set_len(len))?;
        // What was behind the end is given back with a cut.
        self.preallocate(previous);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.full_disk.retry_write(&self.path, || self.backend.write(offset, data))
    }

    fn close(&self) -> io::Result<()> {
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

    /// What becomes of a write that finds room at the third try.
    fn write(full_disk: &FullDiskPolicy) -> io::Result<()> {
        let mut attempts = 0;
        full_disk.retry_write(Path::new("/none"), || {
            attempts += 1;
            if attempts < 3 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        })
    }

    #[test]
    fn write_during_open_waits_for_disk_space() {
        write(&FullDiskPolicy::for_open()).unwrap();
        assert!(write(&FullDiskPolicy::default()).is_err());
    }
}
