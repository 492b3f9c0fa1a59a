//! A regular file of the destination that is updated in place.

use std::fs::File;
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rustix::fs::{Advice, FallocateFlags};

use crate::copy::block::{self, HASH_LEN};
use crate::copy::destination::Slot;
use crate::copy::error::{Context, Result};
use crate::copy::metadata::{self, Inode};
use crate::copy::protocol::{BLOCK_SIZE, Extent, Metadata};
use crate::copy::root::Root;

/// Number of consecutively written bytes after which their writeback starts.
const WRITEBACK_SIZE: u64 = 8 << 20;

static ZERO_BLOCK: [u8; BLOCK_SIZE as usize] = [0; BLOCK_SIZE as usize];

/// An open file that awaits its contents.
pub struct QueuedFile {
    file: File,
    path: PathBuf,
    pub inode: u64,
    /// Number of existing bytes that the sender compares.
    pub comparable_size: u64,
    /// Whether the inode is queued again, and will therefore be written after this transfer.
    pub is_superseded: bool,
    /// The latest consecutive writes whose writeback has not been started.
    dirty: Extent,
}

impl QueuedFile {
    /// Opens the file of an entry.
    pub fn open(root: &Root, mut slot: Slot) -> Result<Self> {
        Ok(Self {
            file: slot.open(root)?,
            path: slot.path,
            inode: slot.stat.stx_ino,
            comparable_size: slot.stat.stx_size,
            is_superseded: false,
            dirty: Extent::default(),
        })
    }

    /// Returns the hashes of the blocks in an extent. A hole matches no data, so that written zeros
    /// are allocated.
    pub fn hashes(&self, extent: Extent, buffer: &mut [u8]) -> Result<Vec<u8>> {
        let data = block::read(&self.file, extent, buffer).context("read", &self.path)?;

        let mut hashes = Vec::new();
        for (index, block) in data.chunks(BLOCK_SIZE as usize).enumerate() {
            let start = extent.start + index as u64 * BLOCK_SIZE;
            let is_hole = *block == ZERO_BLOCK[..block.len()]
                && !self.has_data(Extent { start, end: start + block.len() as u64 })?;

            let hash = if is_hole { [0; HASH_LEN] } else { block::hash(block) };
            hashes.extend_from_slice(&hash);
        }
        Ok(hashes)
    }

    /// Writes an extent, and starts the writeback of long runs so that the sync after the round is
    /// short.
    pub fn write(&mut self, extent: Extent, data: &[u8]) -> Result<()> {
        self.file.write_all_at(data, extent.start).context("write", &self.path)?;

        let start = if self.dirty.end == extent.start { self.dirty.start } else { extent.start };
        self.dirty = Extent { start, end: extent.end };
        if self.dirty.size() >= WRITEBACK_SIZE {
            // This evicts only clean pages, so the next round still finds the data in the page
            // cache.
            let len = NonZeroU64::new(self.dirty.size());
            rustix::fs::fadvise(&self.file, start, len, Advice::DontNeed)
                .context("write", &self.path)?;
            self.dirty = Extent::default();
        }
        Ok(())
    }

    /// Deallocates an extent.
    pub fn punch_hole(&self, extent: Extent) -> Result<()> {
        if !self.has_data(extent)? {
            return Ok(());
        }

        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        rustix::fs::fallocate(&self.file, flags, extent.start, extent.size())
            .context("punch a hole in", &self.path)
    }

    /// Sets the size and the metadata.
    pub fn finish(&self, size: u64, metadata: &Metadata) -> Result<()> {
        let current = metadata::stat(&self.file, c"").context("inspect", &self.path)?;
        if size != current.stx_size {
            self.file.set_len(size).context("set the size of", &self.path)?;
        }
        metadata::apply(Inode::Open(self.file.as_fd()), metadata, &self.path)
    }

    fn has_data(&self, extent: Extent) -> Result<bool> {
        let next = block::next_data(&self.file, extent.start).context("read", &self.path)?;
        Ok(next.is_some_and(|offset| offset < extent.end))
    }
}
