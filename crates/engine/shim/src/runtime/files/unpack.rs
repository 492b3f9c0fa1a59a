//! Extracts the tar archive of `cp`. Paths are resolved by name, which is safe only in a
//! [confined](super::confine) process.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{StatVfsMountFlags, statvfs};
use tar::{Archive, Entry, EntryType};

use crate::runtime::user::{self, CurrentRoot, User};
use crate::wire::UnpackOptions;

/// Extracts an archive into `directory`. Fails with [`ErrorKind::ReadOnlyFilesystem`] if the
/// directory is on a read-only mount.
pub fn unpack(
    mut input: impl Read,
    directory: &Path,
    keep_owners: bool,
    options: &UnpackOptions,
) -> io::Result<()> {
    check_destination(directory)?;
    let owner = match &options.owner {
        Some(owner) => {
            let extra_groups = [];
            Some(user::resolve(&CurrentRoot, owner, &extra_groups).map_err(io::Error::other)?)
        }
        None => None,
    };

    let mut archive = Archive::new(&mut input);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(keep_owners && owner.is_none());

    // Apply directory metadata last, children first, because extracting a file changes the mtime of
    // its directory.
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let entry = entry?;
        let kind = entry.header().entry_type();
        let Some(path) = destination(directory, &entry.path()?) else { continue };

        remove_conflicting(&path, kind, options.replace_types)?;
        if kind == EntryType::Directory {
            directories.push((path, entry));
        } else {
            extract(entry, directory, &path, owner.as_ref())?;
        }
    }

    // In descending order of paths, each directory precedes its parent.
    directories.sort_by(|(a, _), (b, _)| b.cmp(a));
    for (path, entry) in directories {
        extract(entry, directory, &path, owner.as_ref())?;
    }

    // The sender may still be writing the padding at the end of the archive.
    io::copy(&mut input, &mut io::sink()).map(drop)
}

/// Returns the path of an entry, or `None` if it is not beneath `directory`.
fn destination(directory: &Path, name: &Path) -> Option<PathBuf> {
    if name.components().any(|part| part == Component::ParentDir) {
        return None;
    }

    // Drop a leading `/` or `.`. If nothing else is left, the entry is the directory itself.
    let names = name.components().filter(|part| matches!(part, Component::Normal(_)));
    let path: PathBuf = directory.components().chain(names).collect();
    if path == directory { None } else { Some(path) }
}

fn extract(
    mut entry: Entry<'_, impl Read>,
    directory: &Path,
    path: &Path,
    owner: Option<&User>,
) -> io::Result<()> {
    entry.unpack_in(directory)?;

    let Some(owner) = owner else { return Ok(()) };
    // Metadata entries create no file.
    let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(()) };

    lchown(path, Some(owner.uid), Some(owner.gid))?;
    // Changing the owner clears the setuid and setgid bits.
    if metadata.is_file() { fs::set_permissions(path, metadata.permissions()) } else { Ok(()) }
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

    let is_on_rootfs = metadata.dev() == fs::metadata("/")?.dev();
    let mount = if is_on_rootfs { "container rootfs" } else { "mounted volume" };
    Err(io::Error::new(ErrorKind::ReadOnlyFilesystem, format!("{mount} is marked read-only")))
}

/// Deletes an existing file that the tar crate would not replace with an entry of type `kind`. A
/// symlink to a directory is kept for a directory entry.
fn remove_conflicting(path: &Path, kind: EntryType, replace_types: bool) -> io::Result<()> {
    let Ok(existing) = fs::symlink_metadata(path) else { return Ok(()) };

    if kind.is_dir() {
        if path.is_dir() {
            return Ok(());
        }
        if !replace_types {
            return Err(type_conflict(path, "non-directory", "directory"));
        }
        return fs::remove_file(path);
    }

    if existing.is_dir() {
        if !replace_types {
            return Err(type_conflict(path, "directory", "non-directory"));
        }
        return fs::remove_dir_all(path);
    }

    // The tar crate replaces an existing file with any entry but a hard link.
    if kind.is_hard_link() { fs::remove_file(path) } else { Ok(()) }
}

fn type_conflict(path: &Path, old_type: &str, new_type: &str) -> io::Error {
    io::Error::other(format!("cannot overwrite {old_type} {path:?} with {new_type}"))
}
