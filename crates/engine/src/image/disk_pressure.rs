//! Refuses images while the disk is short of room, so that containers can go on writing.

use std::path::PathBuf;

use swarm_disk::{Level, check, check_for};

use super::error::Result;
use super::manifest::Descriptor;
use super::{ImageStore, Inner};

/// Bytes that are written between two checks of the disk.
const CHECK_INTERVAL_BYTES: u64 = 4 << 20;
/// How much larger an image is on the disk than in the registry: the compressed layers, and their files, which take about
/// twice as much.
const DISK_FACTOR: u64 = 3;

impl ImageStore {
    /// Fails if this node's disk has no room for more images.
    pub fn check_disk_space(&self) -> Result<()> {
        Ok(check(&self.inner.root, Level::Critical)?)
    }
}

impl Inner {
    /// Fails if the disk has no room for those of the blobs that are missing.
    pub(super) fn check_disk_space_for<'a>(
        &self,
        blobs: impl Iterator<Item = &'a Descriptor>,
    ) -> Result<()> {
        let missing = blobs.filter(|blob| !self.blobs.has(&blob.digest));
        let bytes = missing.fold(0_u64, |sum, blob| sum.saturating_add(blob.size));
        Ok(check_for(&self.root, Level::Critical, bytes.saturating_mul(DISK_FACTOR))?)
    }
}

/// Checks the room on a disk while a large file is written.
pub(super) struct SpaceCheck {
    dir: PathBuf,
    unchecked: u64,
}

impl SpaceCheck {
    /// Checks the disk that has this folder.
    pub(super) fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), unchecked: CHECK_INTERVAL_BYTES }
    }

    /// Must be called before this number of bytes is written. Fails if the disk has no room for them.
    pub(super) fn before_write(&mut self, bytes: u64) -> Result<()> {
        self.unchecked = self.unchecked.saturating_add(bytes);
        if self.unchecked >= CHECK_INTERVAL_BYTES {
            self.unchecked = 0;
            check_for(&self.dir, Level::Critical, bytes)?;
        }
        Ok(())
    }
}
