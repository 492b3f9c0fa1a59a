//! Disk space checks before and during a transfer.

use crate::copy::error::{Context, Error, Result};
use crate::copy::protocol::CHUNK_SIZE;
use crate::copy::root::Root;
use crate::copy::walk::Usage;

/// Maximum number of bytes written between checks, because other processes use the filesystem too.
const CHECK_INTERVAL: u64 = 16 << 20;

/// Free space on the destination's filesystem.
pub struct Space<'a> {
    root: &'a Root,
    min_free_bytes: u64,
    /// Estimate of the bytes that the copy still needs.
    remaining: u64,
    /// Bytes that may be written before the next check.
    allowance: u64,
}

impl<'a> Space<'a> {
    /// Fails unless the `source` fits, given that the `present` files are reused or removed.
    pub fn new(root: &'a Root, min_free_bytes: u64, source: Usage, present: Usage) -> Result<Self> {
        let remaining = source.bytes.saturating_sub(present.bytes);
        let space = Self { root, min_free_bytes, remaining, allowance: 0 };
        space.check(remaining, source.inodes.saturating_sub(present.inodes))?;
        Ok(space)
    }

    /// Fails if writing `bytes` could leave less than the minimum free.
    pub fn reserve(&mut self, bytes: u64) -> Result<()> {
        if bytes > self.allowance {
            self.allowance = self.check(bytes, 0)?.min(CHECK_INTERVAL);
        }
        self.allowance = self.allowance.saturating_sub(bytes);
        Ok(())
    }

    /// Records that a file has grown.
    pub fn record_growth(&mut self, bytes: u64) {
        self.remaining = self.remaining.saturating_sub(bytes);
    }

    /// Adds the sizes to an error that was caused by a full filesystem. Returns others, such as for
    /// a quota, unchanged.
    pub fn explain(&self, error: Error) -> Error {
        if !error.is_disk_full() {
            return error;
        }
        match self.check(self.remaining.max(CHUNK_SIZE), 1) {
            Err(explanation) => explanation,
            Ok(_) => error,
        }
    }

    /// Returns the number of usable bytes. Fails if there are fewer than `bytes`, or fewer free
    /// inodes than `inodes`.
    fn check(&self, bytes: u64, inodes: u64) -> Result<u64> {
        let stat = rustix::fs::fstatvfs(self.root).context("determine the free space of", "")?;
        let available = stat.f_bavail.saturating_mul(stat.f_frsize);
        let usable = available.saturating_sub(self.min_free_bytes);

        if bytes > usable {
            let needed = bytes.max(self.remaining);
            return Err(Error::DiskSpace { needed, available, reserved: self.min_free_bytes });
        }

        // Filesystems that allocate inodes dynamically report a total of 0.
        if stat.f_files > 0 && inodes > stat.f_favail {
            return Err(Error::Inodes { needed: inodes, available: stat.f_favail });
        }
        Ok(usable)
    }
}
