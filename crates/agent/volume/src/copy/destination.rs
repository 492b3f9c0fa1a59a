//! The tree that is written. Entries are untrusted: each name is one component, resolved in an open
//! directory.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{self, AtFlags, Dir, FileType, Mode, OFlags, Statx};
use rustix::io::Errno;

use super::error::{Context, Error, Result};
use super::metadata::{self, Inode, file_type};
use super::protocol::{Entry, Kind, Metadata, Special};
use super::root::{self, DIRECTORY, Root};
use super::walk::Liveness;

/// Maximum number of entries in a directory and its ancestors. Each takes 8 bytes.
const MAX_OPEN_ENTRIES: usize = 8_000_000;
/// Maximum number of inodes with several links that a round reuses. Others are copied again.
const MAX_REUSED_LINKS: usize = 900_000;
/// Permissions of a new inode until its metadata is set.
const PRIVATE: Mode = Mode::RWXU;

/// A regular file whose contents and metadata the caller must set.
pub struct Slot {
    /// Relative to the root.
    pub path: PathBuf,
    pub stat: Statx,
    /// The open file, if it is new.
    created: Option<File>,
}

impl Slot {
    /// Returns whether the file existed before.
    pub fn is_reused(&self) -> bool {
        self.created.is_none()
    }

    /// Opens the file for reading and writing. Must be called before the next entry is applied.
    pub fn open(&mut self, root: &Root) -> Result<File> {
        match self.created.take() {
            Some(file) => Ok(file),
            None => Ok(root.open(&self.path, OFlags::RDWR)?.into()),
        }
    }
}

/// A directory whose entries are being applied.
struct Level {
    fd: OwnedFd,
    path: PathBuf,
    /// Index of its first entry in [`Destination::names`].
    first_name: usize,
}

/// One round over the destination.
pub struct Destination<'a> {
    root: &'a Root,
    liveness: Liveness,
    stack: Vec<Level>,
    /// Randomly keyed hashes of the names that were applied in the directories of `stack`.
    names: Vec<u64>,
    hasher: RandomState,
    /// Existing inodes with several links that an entry has reused. No other entry may, because it
    /// is a different file.
    reused_links: HashSet<u64>,
}

impl<'a> Destination<'a> {
    /// Starts a round in the root directory.
    pub fn new(root: &'a Root, liveness: Liveness) -> Result<Self> {
        let fd = root.open(Path::new(""), DIRECTORY)?;
        let stack = vec![Level { fd, path: PathBuf::new(), first_name: 0 }];
        Ok(Self {
            root,
            liveness,
            stack,
            names: Vec::new(),
            hasher: RandomState::new(),
            reused_links: HashSet::new(),
        })
    }

    /// Returns whether the root directory was left.
    pub fn is_complete(&self) -> bool {
        self.stack.is_empty()
    }

    /// Creates or updates an entry of the current directory. Returns a slot for a regular file.
    pub fn apply(&mut self, entry: &Entry) -> Result<Option<Slot>> {
        let name = root::parse_name(&entry.name)?;
        let level = self.stack.last().ok_or(Error::Protocol("entry outside of the root"))?;
        let path = root::join(&level.path, name, self.stack.len())?;

        if self.names.len() >= MAX_OPEN_ENTRIES {
            let unit = "entries per directory";
            return Err(Error::Limit { path, limit: MAX_OPEN_ENTRIES, unit });
        }
        self.names.push(self.hasher.hash_one(name));

        let place = Place::new(self.root, level.fd.as_fd(), name, path)?;
        match entry.kind.as_ref().ok_or(Error::Protocol("unknown file type"))? {
            Kind::Directory(()) => {
                let level = Level {
                    fd: place.directory()?,
                    path: place.path,
                    first_name: self.names.len(),
                };
                self.stack.push(level);
            }
            Kind::File(_) => return place.file(&mut self.reused_links).map(Some),
            Kind::Special(special) => place.special(special, &mut self.reused_links)?,
            Kind::HardLink(target) => match place.hard_link(target) {
                // A changing directory can list a name twice, so a later entry may have replaced
                // the target.
                Err(error) if self.liveness == Liveness::Live && error.is_race() => {}
                result => result?,
            },
        }

        Ok(None)
    }

    /// Removes the entries of the current directory that were not applied, and sets its metadata.
    pub fn leave(&mut self, metadata: &Metadata) -> Result<()> {
        let level = self.stack.pop().ok_or(Error::Protocol("entry outside of the root"))?;
        let names = &mut self.names[level.first_name..];
        names.sort_unstable();

        for entry in Dir::read_from(&level.fd).context("list", &level.path)? {
            let entry = entry.context("list", &level.path)?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            let is_applied = names.binary_search(&self.hasher.hash_one(name)).is_ok();
            if !is_applied && name != "." && name != ".." {
                Place::new(self.root, level.fd.as_fd(), name, level.path.join(name))?.clear()?;
            }
        }

        self.names.truncate(level.first_name);
        metadata::apply(Inode::Open(level.fd.as_fd()), metadata, &level.path)
    }
}

/// A name in a directory, and the inode that it currently refers to.
struct Place<'a> {
    root: &'a Root,
    dir: BorrowedFd<'a>,
    name: &'a OsStr,
    path: PathBuf,
    existing: Option<Statx>,
}

impl<'a> Place<'a> {
    fn new(root: &'a Root, dir: BorrowedFd<'a>, name: &'a OsStr, path: PathBuf) -> Result<Self> {
        let existing = match metadata::stat(dir, name) {
            Err(Errno::NOENT) => None,
            result => Some(result.context("inspect", &path)?),
        };
        Ok(Self { root, dir, name, path, existing })
    }

    fn existing(&self, expected: FileType) -> Option<&Statx> {
        self.existing.as_ref().filter(|stat| file_type(stat) == expected)
    }

    /// Removes whatever the name refers to.
    fn clear(&self) -> Result<()> {
        match self.existing.as_ref().map(file_type) {
            None => Ok(()),
            Some(FileType::Directory) => std::fs::remove_dir_all(self.root.absolute(&self.path))
                .context("remove", &self.path),
            Some(_) => {
                fs::unlinkat(self.dir, self.name, AtFlags::empty()).context("remove", &self.path)
            }
        }
    }

    fn directory(&self) -> Result<OwnedFd> {
        if self.existing(FileType::Directory).is_none() {
            self.clear()?;
            fs::mkdirat(self.dir, self.name, PRIVATE).context("create", &self.path)?;
        }
        fs::openat(self.dir, self.name, DIRECTORY, Mode::empty()).context("open", &self.path)
    }

    fn file(self, reused_links: &mut HashSet<u64>) -> Result<Slot> {
        if let Some(&stat) = self.existing(FileType::RegularFile)
            && reuse(&stat, reused_links)
        {
            return Ok(Slot { path: self.path, stat, created: None });
        }

        self.clear()?;
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let fd = fs::openat(self.dir, self.name, flags, PRIVATE).context("create", &self.path)?;
        let stat = metadata::stat(&fd, c"").context("inspect", &self.path)?;
        Ok(Slot { path: self.path, stat, created: Some(fd.into()) })
    }

    fn special(&self, special: &Special, reused_links: &mut HashSet<u64>) -> Result<()> {
        let kind = FileType::from_raw_mode(special.metadata.mode);
        if matches!(kind, FileType::RegularFile | FileType::Directory | FileType::Unknown) {
            return Err(Error::Protocol("unknown file type"));
        }

        let is_reused = match self.existing(kind) {
            Some(stat) => self.is_same_special(stat, special) && reuse(stat, reused_links),
            None => false,
        };
        if !is_reused {
            self.clear()?;
            let result = match kind {
                FileType::Symlink => fs::symlinkat(special.target.as_slice(), self.dir, self.name),
                _ => fs::mknodat(self.dir, self.name, kind, PRIVATE, special.device),
            };
            result.context("create", &self.path)?;
        }

        metadata::apply(Inode::Path(&self.root.absolute(&self.path)), &special.metadata, &self.path)
    }

    /// Returns whether the existing inode has the link target or the device number of `special`.
    fn is_same_special(&self, existing: &Statx, special: &Special) -> bool {
        if file_type(existing) == FileType::Symlink {
            let target = fs::readlinkat(self.dir, self.name, Vec::new());
            target.is_ok_and(|target| target.as_bytes() == special.target)
        } else {
            fs::makedev(existing.stx_rdev_major, existing.stx_rdev_minor) == special.device
        }
    }

    /// Links the name to `target`, an untrusted path that is relative to the root.
    fn hard_link(&self, target: &[u8]) -> Result<()> {
        let mut components = target.split(|&byte| byte == b'/').map(root::parse_name);
        let name = components.next_back().transpose()?.unwrap_or_default();
        let parent: PathBuf = components.collect::<Result<_>>()?;
        let dir = self.root.open(&parent, DIRECTORY)?;
        let stat = metadata::stat(&dir, name).context("link", &self.path)?;

        if file_type(&stat) == FileType::Directory {
            return Err(Error::Modified(self.path.clone()));
        }
        if self.existing.is_some_and(|existing| existing.stx_ino == stat.stx_ino) {
            return Ok(());
        }

        self.clear()?;
        fs::linkat(&dir, name, self.dir, self.name, AtFlags::empty()).context("link", &self.path)
    }
}

/// Returns whether an entry may modify an existing inode, and reserves the inode if it has other
/// names.
fn reuse(stat: &Statx, reused_links: &mut HashSet<u64>) -> bool {
    stat.stx_nlink == 1
        || (reused_links.len() < MAX_REUSED_LINKS && reused_links.insert(stat.stx_ino))
}
