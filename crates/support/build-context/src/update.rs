//! Changes a directory from one listing to another, with system calls only for the differences.
//!
//! All removals precede the first creation. What remains is part of both listings, so a path of
//! the new listing never leads through a symlink of the old one.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps};
use swarm_disk::Level;
use swarm_platform::path::from_posix_bytes;

use crate::cache::Snapshot;
use crate::entry::{Entry, Kind, NANOS_PER_SEC};
use crate::error::{ContextError, Result};
use crate::listing::{BLOCK_SIZE, Listing, parent};

/// Number of bytes written between disk space checks.
const SPACE_CHECK_INTERVAL: u64 = 4 << 20;

/// The change of one directory.
pub(crate) struct Update<'a> {
    /// Either the root of `previous`, or `staging_root`.
    pub root: &'a Path,
    /// The contents of `root`, apart from the received files and their parents.
    pub current: &'a Listing,
    pub desired: &'a Listing,
    /// The source of the regular files that were not received.
    pub previous: Option<&'a Snapshot>,
    pub staging_root: &'a Path,
    /// Paths of the files below `staging_root`.
    pub received: &'a BTreeSet<Vec<u8>>,
}

impl Update<'_> {
    /// Applies the change. After an error, the directory matches neither listing.
    pub fn run(&self) -> Result<()> {
        let obsolete = self.changed_entries(self.current);
        for entry in obsolete.iter().rev() {
            self.remove(entry).map_err(ContextError::store(entry.relative_path()))?;
        }

        // Hard links are last, because their target can follow them in the listing.
        let mut new = self.changed_entries(self.desired);
        new.sort_by_key(|entry| entry.kind() == Kind::HardLink);
        let mut space_check = SpaceCheck::new(self.root);
        for entry in &new {
            space_check.before_write(BLOCK_SIZE)?;
            self.create(entry).map_err(ContextError::store(entry.relative_path()))?;
        }

        // Creating or removing a file changes the modification time of its directory.
        let changed = obsolete.iter().chain(&new);
        let changed_dirs: BTreeSet<_> = changed.filter_map(|entry| parent(&entry.path)).collect();
        for entry in &self.desired.entries {
            let result = match entry.kind() {
                Kind::Dir => self.update_dir(entry, changed_dirs.contains(entry.path.as_slice())),
                Kind::File => self.update_reused_file(entry),
                _ => Ok(()),
            };
            result.map_err(ContextError::store(entry.relative_path()))?;
        }
        Ok(())
    }

    fn changed_entries<'l>(&self, listing: &'l Listing) -> Vec<&'l Entry> {
        listing.entries.iter().filter(|entry| !self.is_kept(&entry.path)).collect()
    }

    /// Returns whether the file that is at `path` stays there.
    fn is_kept(&self, path: &[u8]) -> bool {
        let (Some(current), Some(desired)) = (self.current.get(path), self.desired.get(path))
        else {
            return false;
        };

        match desired.kind() {
            Kind::Dir => current.kind() == Kind::Dir,
            Kind::File => !self.received.contains(path),
            // The recursion ends, because the target is a regular file.
            Kind::HardLink => current == desired && self.is_kept(&desired.target),
            _ => current == desired,
        }
    }

    fn remove(&self, entry: &Entry) -> io::Result<()> {
        let path = self.root.join(entry.relative_path());
        if entry.kind() == Kind::Dir { fs::remove_dir(path) } else { fs::remove_file(path) }
    }

    fn create(&self, entry: &Entry) -> io::Result<()> {
        let path = self.root.join(entry.relative_path());
        match entry.kind() {
            Kind::Dir => create_dir(&path),
            Kind::File => {
                let source_root = match self.previous {
                    Some(previous) if !self.received.contains(&entry.path) => previous.root(),
                    _ => self.staging_root,
                };
                if source_root == self.root {
                    return Ok(());
                }
                fs::hard_link(source_root.join(entry.relative_path()), path)
            }
            Kind::HardLink => fs::hard_link(self.root.join(from_posix_bytes(&entry.target)), path),
            Kind::Symlink => {
                symlink(from_posix_bytes(&entry.target), &path)?;
                set_mtime(&path, entry.mtime)
            }
            Kind::Fifo => {
                rustix::fs::mknodat(CWD, &path, FileType::Fifo, Mode::empty(), 0)?;
                set_mode_and_mtime(&path, entry)
            }
            Kind::Unknown => Err(ErrorKind::Unsupported.into()),
        }
    }

    fn update_dir(&self, entry: &Entry, has_changed_children: bool) -> io::Result<()> {
        if !has_changed_children && self.current.get(&entry.path) == Some(entry) {
            return Ok(());
        }
        set_mode_and_mtime(&self.root.join(entry.relative_path()), entry)
    }

    /// Sets the time of a file that was reused because of its digest. A new checkout of a followed
    /// stack has new times, which compilers compare with the results in a cache mount.
    fn update_reused_file(&self, entry: &Entry) -> io::Result<()> {
        let stored = self.previous.and_then(|previous| previous.listing.get(&entry.path));
        if stored.is_none_or(|stored| stored.mtime == entry.mtime) {
            return Ok(());
        }
        set_mtime(&self.root.join(entry.relative_path()), entry.mtime)
    }
}

/// Creates a directory, unless it was created as the parent of a received file.
fn create_dir(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            // On a filesystem that ignores case, the name can belong to a symlink of the listing.
            if fs::symlink_metadata(path)?.is_dir() { Ok(()) } else { Err(error) }
        }
        result => result,
    }
}

fn set_mode_and_mtime(path: &Path, entry: &Entry) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(entry.mode))?;
    set_mtime(path, entry.mtime)
}

fn set_mtime(path: &Path, mtime: i64) -> io::Result<()> {
    Ok(rustix::fs::utimensat(CWD, path, &timestamps(mtime), AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Converts nanoseconds since the Unix epoch to an access and a modification time.
pub(crate) fn timestamps(nanos: i64) -> Timestamps {
    let time = Timespec {
        tv_sec: nanos.div_euclid(NANOS_PER_SEC),
        tv_nsec: nanos.rem_euclid(NANOS_PER_SEC),
    };
    Timestamps { last_access: time, last_modification: time }
}

/// Stops a transfer under disk pressure, which preserves the remaining space for containers.
pub(crate) struct SpaceCheck {
    dir: PathBuf,
    unchecked_bytes: u64,
}

impl SpaceCheck {
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), unchecked_bytes: SPACE_CHECK_INTERVAL }
    }

    pub fn before_write(&mut self, bytes: u64) -> Result<()> {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes >= SPACE_CHECK_INTERVAL {
            self.unchecked_bytes = 0;
            swarm_disk::check_space_for(&self.dir, Level::Critical, bytes)?;
        }
        Ok(())
    }
}
