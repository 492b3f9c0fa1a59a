//! Depth-first traversal of a tree. Its memory does not depend on the size of the directories.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, FileType, Mode, Statx};

use super::error::{Context, Result};
use super::metadata::{self, file_type};
use super::root::{self, DIRECTORY, Root};

/// Typical allocation unit of a filesystem in bytes.
pub const PAGE_SIZE: u64 = 4096;

/// Position of a traversal. Paths are relative to the root.
pub enum Step {
    /// An entry of the current directory. A directory becomes the current one.
    Entry(PathBuf, Box<Statx>),
    /// The end of the current directory. The last step leaves the root.
    Leave(PathBuf, Dir),
}

/// Whether a tree may change while it is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    /// Entries that change concurrently are skipped.
    Live,
    Idle,
}

/// A traversal in the order of the directories.
pub struct Walk {
    stack: Vec<(PathBuf, Dir)>,
    liveness: Liveness,
}

impl Walk {
    /// Starts in the root directory.
    pub fn new(root: &Root, liveness: Liveness) -> Result<Self> {
        let dir = Dir::new(root.open(Path::new(""), DIRECTORY)?).context("open", "")?;
        Ok(Self { stack: vec![(PathBuf::new(), dir)], liveness })
    }

    /// Returns the next step, or `None` after the root was left.
    pub fn next_step(&mut self) -> Result<Option<Step>> {
        loop {
            let depth = self.stack.len();
            let Some((parent, dir)) = self.stack.last_mut() else { return Ok(None) };
            let Some(entry) = dir.read().transpose().context("list", &parent)? else {
                return Ok(self.stack.pop().map(|(path, dir)| Step::Leave(path, dir)));
            };

            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name == "." || name == ".." {
                continue;
            }

            let path = root::join(parent, name, depth)?;
            match inspect(dir, name, &path) {
                Ok((stat, child)) => {
                    if let Some(child) = child {
                        self.stack.push((path.clone(), child));
                    }
                    return Ok(Some(Step::Entry(path, Box::new(stat))));
                }
                Err(error) if self.liveness == Liveness::Live && error.is_race() => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Returns the status of an entry, and opens it if it is a directory.
fn inspect(parent: &Dir, name: &OsStr, path: &Path) -> Result<(Statx, Option<Dir>)> {
    let parent = parent.fd().context("inspect", path)?;
    let stat = metadata::stat(parent, name).context("inspect", path)?;
    if file_type(&stat) != FileType::Directory {
        return Ok((stat, None));
    }

    let dir = rustix::fs::openat(parent, name, DIRECTORY, Mode::empty()).and_then(Dir::new);
    Ok((stat, Some(dir.context("open", path)?)))
}

/// Disk usage of a tree, without its root directory.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    pub bytes: u64,
    pub inodes: u64,
}

/// Returns the disk usage of a tree that may be changing.
pub fn measure(root: &Root) -> Result<Usage> {
    let mut walk = Walk::new(root, Liveness::Live)?;
    let mut bytes = 0.0;
    let mut inodes = 0.0;

    while let Some(step) = walk.next_step()? {
        let Step::Entry(_, stat) = step else { continue };

        // Each hard link accounts for its share of the inode, which needs no table of inodes.
        let is_directory = file_type(&stat) == FileType::Directory;
        let share = if is_directory { 1.0 } else { 1.0 / f64::from(stat.stx_nlink.max(1)) };
        bytes += allocated_bytes(&stat) as f64 * share;
        inodes += share;
    }

    Ok(Usage { bytes: bytes.round() as u64, inodes: inodes.round() as u64 })
}

/// Returns the disk space of an inode, except for space that is preallocated beyond its end and
/// therefore not copied.
pub fn allocated_bytes(stat: &Statx) -> u64 {
    stat.stx_blocks.saturating_mul(512).min(stat.stx_size.next_multiple_of(PAGE_SIZE))
}
