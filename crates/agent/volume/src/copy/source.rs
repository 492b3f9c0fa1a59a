//! The tree that is copied, as a sequence of entries.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, OFlags, Statx};

use super::error::{Context, Error, Result};
use super::metadata::{self, Inode, file_type};
use super::protocol::{Entry, Kind, Metadata, Special};
use super::root::Root;
use super::stamp;
use super::walk::{Liveness, Step, Walk};

/// Maximum memory for the paths of inodes with hard links that the traversal has not reached yet,
/// in bytes.
const MAX_LINK_TABLE_SIZE: usize = 112 << 20;
/// Memory for an inode in that table in addition to its path, in bytes.
const LINK_OVERHEAD: usize = 96;

/// Major and minor device number, and inode number. Btrfs subvolumes are separate devices.
type InodeId = (u32, u32, u64);

/// Part of a tree.
pub enum Item {
    /// An entry of the current directory, and its relative path.
    Entry(Entry, PathBuf),
    /// The end of the current directory.
    Leave(Metadata),
}

/// One round over the source.
pub struct Source<'a> {
    root: &'a Root,
    walk: Walk,
    liveness: Liveness,
    /// First path and number of remaining links, by inode.
    links: BTreeMap<InodeId, (Box<[u8]>, u32)>,
    link_table_size: usize,
}

impl<'a> Source<'a> {
    /// Starts a round. A live round skips entries that change while it reads them.
    pub fn new(root: &'a Root, liveness: Liveness) -> Result<Self> {
        let walk = Walk::new(root, liveness)?;
        Ok(Self { root, walk, liveness, links: BTreeMap::new(), link_table_size: 0 })
    }

    /// Returns the next item, or `None` after the end of the root directory.
    pub fn next_item(&mut self) -> Result<Option<Item>> {
        loop {
            let (path, stat) = match self.walk.next_step()? {
                None => return Ok(None),
                Some(Step::Entry(path, stat)) => (path, stat),
                Some(Step::Leave(path, dir)) => {
                    let fd = dir.fd().context("inspect", &path)?;
                    let stat = metadata::stat(fd, c"").context("inspect", &path)?;
                    return Ok(Some(Item::Leave(metadata::read(Inode::Open(fd), &stat, &path)?)));
                }
            };

            match self.describe(&path, &stat) {
                Ok(kind) => {
                    let name = path.file_name().unwrap_or_default().as_bytes().into();
                    return Ok(Some(Item::Entry(Entry { name, kind: Some(kind) }, path)));
                }
                Err(error) if self.liveness == Liveness::Live && error.is_race() => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn describe(&mut self, path: &Path, stat: &Statx) -> Result<Kind> {
        let kind = match file_type(stat) {
            FileType::Directory => return Ok(Kind::Directory(())),
            FileType::RegularFile => Kind::File(stamp::of(stat).into()),
            _ => Kind::Special(self.read_special(path, stat)?),
        };

        match self.earlier_link(path, stat)? {
            Some(target) => Ok(Kind::HardLink(target)),
            None => Ok(kind),
        }
    }

    fn read_special(&self, path: &Path, stat: &Statx) -> Result<Special> {
        let absolute = self.root.absolute(path);
        let target = if file_type(stat) == FileType::Symlink {
            rustix::fs::readlinkat(CWD, &absolute, Vec::new()).context("read", path)?.into()
        } else {
            Vec::new()
        };

        let metadata = metadata::read(Inode::Path(&absolute), stat, path)?;
        let device = rustix::fs::makedev(stat.stx_rdev_major, stat.stx_rdev_minor);
        Ok(Special { metadata, target, device })
    }

    /// Returns the path at which this round has already visited the inode, or records `path` for
    /// its other links.
    fn earlier_link(&mut self, path: &Path, stat: &Statx) -> Result<Option<Vec<u8>>> {
        if stat.stx_nlink < 2 {
            return Ok(None);
        }

        let key = (stat.stx_dev_major, stat.stx_dev_minor, stat.stx_ino);
        if let Some((first, remaining)) = self.links.get_mut(&key) {
            let first = first.to_vec();
            *remaining -= 1;
            if *remaining == 0 {
                self.links.remove(&key);
                self.link_table_size -= first.len() + LINK_OVERHEAD;
            }
            return Ok(Some(first));
        }

        self.link_table_size += path.as_os_str().len() + LINK_OVERHEAD;
        if self.link_table_size > MAX_LINK_TABLE_SIZE {
            return Err(Error::Limit {
                path: path.into(),
                limit: MAX_LINK_TABLE_SIZE >> 20,
                unit: "MiB of memory for hard links",
            });
        }
        self.links.insert(key, (path.as_os_str().as_bytes().into(), stat.stx_nlink - 1));
        Ok(None)
    }
}

/// An open regular file of the source.
pub struct SourceFile<'a> {
    pub file: File,
    pub path: &'a Path,
    /// Status from before the metadata and the contents were read.
    pub stat: Statx,
    pub metadata: Metadata,
}

impl<'a> SourceFile<'a> {
    /// Opens the file. Does not block if it was replaced by a FIFO or has a lease.
    pub fn open(root: &Root, path: &'a Path) -> Result<Self> {
        let file = File::from(root.open(path, OFlags::RDONLY | OFlags::NONBLOCK)?);
        let stat = metadata::stat(&file, c"").context("inspect", path)?;
        if file_type(&stat) != FileType::RegularFile {
            return Err(Error::Modified(path.into()));
        }
        let metadata = metadata::read(Inode::Open(file.as_fd()), &stat, path)?;
        Ok(Self { file, path, stat, metadata })
    }

    /// Fails if the file is known to have changed since it was opened.
    pub fn ensure_unmodified(&self) -> Result<()> {
        let stat = metadata::stat(&self.file, c"").context("inspect", self.path)?;
        if stamp::of(&stat) != stamp::of(&self.stat) {
            return Err(Error::Modified(self.path.into()));
        }
        Ok(())
    }
}
