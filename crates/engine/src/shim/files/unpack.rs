//! Extracts the tar archive of `cp`. Paths are resolved by name, which is safe only in a [confined](super::confine) process.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path};

use rustix::fs::{StatVfsMountFlags, statvfs};
use tar::{Archive, EntryType};

/// Extracts an archive into `directory`. Fails with [`ErrorKind::ReadOnlyFilesystem`] if the directory is on a read-only mount.
pub fn unpack(mut input: impl Read, directory: &Path, keep_owners: bool) -> io::Result<()> {
    check_destination(directory)?;
    let mut archive = Archive::new(&mut input);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(keep_owners);
    // Apply directory metadata last, children first, because extracting a file changes the mtime of its directory.
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        match entry.header().entry_type() {
            EntryType::Directory => {
                directories.push(entry);
                continue;
            }
            EntryType::Link => remove_existing(directory, &entry.path()?),
            _ => {}
        }
        entry.unpack_in(directory)?;
    }
    directories.sort_by(|a, b| b.path_bytes().cmp(&a.path_bytes()));
    for mut entry in directories {
        entry.unpack_in(directory)?;
    }
    // The sender may still be writing the padding at the end of the archive.
    io::copy(&mut input, &mut io::sink()).map(drop)
}

/// Rejects a read-only destination before anything is extracted, with Docker's messages.
fn check_destination(directory: &Path) -> io::Result<()> {
    let metadata = fs::metadata(directory)?;
    if !metadata.is_dir() {
        return Err(ErrorKind::NotADirectory.into());
    }
    if !statvfs(directory)?.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Ok(());
    }
    let is_root = metadata.dev() == fs::metadata("/")?.dev();
    let mount = if is_root { "container rootfs" } else { "mounted volume" };
    Err(io::Error::new(ErrorKind::ReadOnlyFilesystem, format!("{mount} is marked read-only")))
}

/// Deletes the file that a hard link replaces. The tar crate does this only for the other entry types.
fn remove_existing(directory: &Path, name: &Path) {
    let name = name.strip_prefix("/").unwrap_or(name);
    if !name.components().any(|part| part == Component::ParentDir) {
        // If the file remains, creating the link reports the error.
        let _ = fs::remove_file(directory.join(name));
    }
}
