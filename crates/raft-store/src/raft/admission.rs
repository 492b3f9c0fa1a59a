//! Admission control for log entries. On a full disk, entries are only accepted while enough space
//! remains for critical writes: votes and the purge marker.

use std::path::PathBuf;

use swarm_disk::{InsufficientSpace, Level};

use super::log::Log;
use crate::disk::platform::Platform;
use crate::error::StoreError;

/// Disk space checks for a replica.
#[derive(Clone)]
pub(crate) struct DiskAdmission {
    pub(crate) dir: PathBuf,
    pub(crate) platform: Platform,
    pub(crate) log: Log,
}

impl DiskAdmission {
    /// Fails if the disk is nearly full.
    pub(crate) fn check_disk_not_full(&self) -> Result<(), InsufficientSpace> {
        // If the query fails, rely on the write itself to report a full disk.
        let Ok(space) = self.platform.disk_space(&self.dir) else { return Ok(()) };
        let additional_bytes = 0;
        space.check(Level::Full, additional_bytes)
    }

    /// Fails if writing a snapshot of `bytes` would block on disk space. A blocked replica does not
    /// respond, so the leader would consider it down.
    pub(crate) fn check_space_for_snapshot(&self, bytes: u64) -> Result<(), InsufficientSpace> {
        let writable = self.platform.writable_bytes(&self.dir).unwrap_or(u64::MAX);
        if writable < bytes
            && let Ok(space) = self.platform.disk_space(&self.dir)
        {
            return Err(InsufficientSpace { space, required_bytes: bytes, reserved_bytes: 0 });
        }
        Ok(())
    }

    /// Fails if new entries cannot currently be accepted.
    pub(crate) fn check_space_for_entries(&self) -> Result<(), StoreError> {
        let disk_full = self.check_disk_not_full().err();
        let writable_if_full = if disk_full.is_some() {
            Some(self.platform.writable_bytes(&self.dir).unwrap_or(0))
        } else {
            None
        };
        if self.log.has_capacity(writable_if_full) {
            return Ok(());
        }

        match disk_full {
            Some(error) => Err(error.into()),
            None => Err(StoreError::Rejected("raft log is waiting for disk space".to_owned())),
        }
    }
}
