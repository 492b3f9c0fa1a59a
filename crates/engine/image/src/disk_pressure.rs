//! Rejects new image content under disk pressure, preserving the remaining space for containers.

use std::path::PathBuf;

use swarm_disk::{Level, check_space, check_space_for};

use super::error::Result;
use super::manifest::Descriptor;
use super::{ImageStore, Inner};

/// Number of bytes written between disk space checks.
const CHECK_INTERVAL_BYTES: u64 = 4 << 20;
/// Estimated ratio of on-disk size to registry size: the compressed layers plus the unpacked files,
/// which are about twice as large.
const DISK_USAGE_FACTOR: u64 = 3;

impl ImageStore {
    /// Fails if the node does not have enough disk space for more images.
    pub fn check_disk_space(&self) -> Result<()> {
        Ok(check_space(&self.inner.root, Level::Critical)?)
    }
}

impl Inner {
    /// Fails if there is not enough disk space for the missing blobs.
    pub(super) fn check_disk_space_for<'a>(
        &self,
        blobs: impl Iterator<Item = &'a Descriptor>,
    ) -> Result<()> {
        let missing = blobs.filter(|blob| !self.blobs.has(&blob.digest));
        let bytes = missing.fold(0_u64, |sum, blob| sum.saturating_add(blob.size));
        Ok(check_space_for(&self.root, Level::Critical, bytes.saturating_mul(DISK_USAGE_FACTOR))?)
    }
}

/// Periodic disk space check for large writes.
pub(super) struct SpaceCheck {
    dir: PathBuf,
    unchecked_bytes: u64,
}

impl SpaceCheck {
    /// Creates a check for the filesystem containing `dir`.
    pub(super) fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), unchecked_bytes: CHECK_INTERVAL_BYTES }
    }

    /// Must be called before writing `bytes` bytes. Fails if there is not enough disk space.
    pub(super) fn before_write(&mut self, bytes: u64) -> Result<()> {
        self.unchecked_bytes = self.unchecked_bytes.saturating_add(bytes);
        if self.unchecked_bytes >= CHECK_INTERVAL_BYTES {
            self.unchecked_bytes = 0;
            check_space_for(&self.dir, Level::Critical, bytes)?;
        }
        Ok(())
    }
}
