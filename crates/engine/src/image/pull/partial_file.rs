//! The file of an unfinished download. It is written and hashed on a thread of its own: hashing is most of the work, and several
//! downloads use several processors.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedMutexGuard, mpsc};

use crate::image::blobs::{sync_dir, verify};
use crate::image::digest::Hasher;
use crate::image::disk_pressure::SpaceCheck;
use crate::image::error::{IoContext, Result};
use crate::image::manifest::Descriptor;

/// Bytes that are read at once.
const CHUNK_SIZE: usize = 256 << 10;

/// Whoever holds it is the only one who writes to the file.
pub(super) type WriteLock = Arc<OwnedMutexGuard<()>>;

pub(super) struct PartialFile {
    path: PathBuf,
    file: File,
    hasher: Hasher,
    pub length: u64,
    /// What errors say.
    context: String,
    /// Kept until the thread has written all, also if nobody waits for it any more.
    _lock: WriteLock,
}

impl PartialFile {
    /// Opens the file for appending, and hashes its content. One that is longer than the blob is not of it, and begins anew.
    pub(super) fn open(path: &Path, limit: u64, context: String, lock: WriteLock) -> Result<Self> {
        let mut options = OpenOptions::new();
        options.create(true).read(true).append(true).mode(0o600);
        let mut file = options.open(path).context(|| context.clone())?;
        let (mut hasher, mut length, mut chunk) = (Hasher::new(), 0, vec![0; CHUNK_SIZE]);
        loop {
            let count = match file.read(&mut chunk) {
                Ok(0) => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                count => count.context(|| context.clone())?,
            };
            hasher.update(&chunk[..count]);
            length += count as u64;
            if length > limit {
                file.set_len(0).context(|| context.clone())?;
                (hasher, length) = (Hasher::new(), 0);
                break;
            }
        }
        Ok(Self { path: path.to_owned(), file, hasher, length, context, _lock: lock })
    }

    /// Begins anew.
    pub(super) fn clear(&mut self) -> Result<()> {
        self.file.set_len(0).context(|| self.context.clone())?;
        (self.hasher, self.length) = (Hasher::new(), 0);
        Ok(())
    }

    /// Appends all that comes.
    pub(super) fn append(mut self, mut chunks: mpsc::Receiver<Bytes>) -> Result<Self> {
        let mut space_check = SpaceCheck::new(&self.path);
        while let Some(chunk) = chunks.blocking_recv() {
            space_check.before_write(chunk.len() as u64)?;
            self.hasher.update(&chunk);
            self.file.write_all(&chunk).context(|| self.context.clone())?;
            self.length += chunk.len() as u64;
        }
        Ok(self)
    }

    /// Moves the file to the store's `blobs` if it is the blob, and else removes it.
    pub(super) fn finish(self, subject: &str, blob: &Descriptor, target: &Path) -> Result<()> {
        let context = || self.context.clone();
        self.file.sync_all().context(context)?;
        if let Err(error) = verify(subject, &blob.digest, &self.hasher.finish()) {
            std::fs::remove_file(&self.path).context(context)?;
            return Err(error);
        }
        std::fs::rename(&self.path, target).context(context)?;
        target.parent().map_or(Ok(()), sync_dir)
    }
}
