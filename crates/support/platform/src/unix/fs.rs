//! File metadata, and files that only their owner can read.

use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use crate::{Inode, SpecialFile};

/// Returns the permission bits of a file, including setuid, setgid and sticky.
pub fn mode(metadata: &Metadata) -> u32 {
    metadata.mode() & 0o7777
}

/// Returns the inode of a file, or `None` if the platform does not report it.
pub fn inode(metadata: &Metadata) -> Option<Inode> {
    let seconds = metadata.ctime().try_into().unwrap_or(0);
    let nanos = metadata.ctime_nsec().try_into().unwrap_or(0);
    Some(Inode {
        device: metadata.dev(),
        number: metadata.ino(),
        links: metadata.nlink(),
        changed_at: UNIX_EPOCH + Duration::new(seconds, nanos),
    })
}

/// Returns the type of a file, unless it is a regular file, a directory or a symlink.
pub fn special_file(metadata: &Metadata) -> Option<SpecialFile> {
    let kind = metadata.file_type();
    if kind.is_fifo() {
        Some(SpecialFile::Pipe)
    } else if kind.is_socket() {
        Some(SpecialFile::Socket)
    } else if kind.is_char_device() && metadata.rdev() == NULL_DEVICE {
        Some(SpecialFile::Null)
    } else {
        (kind.is_char_device() || kind.is_block_device()).then_some(SpecialFile::Device)
    }
}

/// Device number of `/dev/null`: 3:2 on macOS, and 1:3 on Linux.
const NULL_DEVICE: u64 = if cfg!(target_os = "macos") { 0x0300_0002 } else { 0x103 };

/// Fails if a private file that is created in `dir` would be readable by other users. That cannot
/// happen on Unix, where such a file has mode 0600.
pub fn check_private_location(_dir: &Path) -> io::Result<()> {
    Ok(())
}

/// Creates a file for writing that only its owner can read. Fails if it exists.
pub fn create_private_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

/// Returns a builder of directories with mode 0700, if the platform has modes.
pub fn owner_only_dir_builder() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o700);
    builder
}

/// Makes the entries of a directory durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
