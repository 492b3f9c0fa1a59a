//! Whether a replica takes in more entries. While its disk is full only so many that its log can still
//! write what must go on: votes, and the mark of what it is cut to.

use std::path::PathBuf;

use swarm_disk::{InsufficientSpace, Level};

use super::log::Log;
use crate::disk::platform::Platform;
use crate::error::StoreError;

/// The disk and the log of a replica.
#[derive(Clone)]
pub(crate) struct Admission {
    pub(crate) dir: PathBuf,
    pub(crate) platform: Platform,
    pub(crate) log: Log,
}

impl Admission {
    /// An error while the disk is as good as full.
    pub(crate) fn check_disk(&self) -> Result<(), InsufficientSpace> {
        // A disk that does not tell says so itself when it is written to.
        let space = self.platform.disk_space(&self.dir);
        space.map_or(Ok(()), |space| space.check(Level::Full, 0))
    }

    /// An error if a snapshot of so many bytes would have to wait for room. What waits is not answered, and
    /// a leader takes the replica for dead meanwhile.
    pub(crate) fn check_snapshot(&self, bytes: u64) -> Result<(), InsufficientSpace> {
        let writable = self.platform.writable_bytes(&self.dir).unwrap_or(u64::MAX);
        match (writable < bytes, self.platform.disk_space(&self.dir)) {
            (true, Ok(space)) => Err(InsufficientSpace { space, required: bytes }),
            _ => Ok(()),
        }
    }

    /// An error if no entry is to be written now.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        let disk = self.check_disk();
        let writable = || self.platform.writable_bytes(&self.dir).unwrap_or(0);
        if self.log.has_capacity(disk.is_err().then(writable)) {
            Ok(())
        } else {
            Err(disk.map_or_else(StoreError::from, |()| {
                StoreError::Rejected("the log waits for its disk".to_owned())
            }))
        }
    }
}
