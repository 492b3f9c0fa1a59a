//! The root directory of a tree, and the paths that are allowed beneath it.

use std::ffi::OsStr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags};

use super::error::{Context, Error, Result};

/// Maximum length of a relative path in bytes. With the root as a prefix, it fits in `PATH_MAX`.
const MAX_PATH_LEN: usize = 4080;
/// Maximum number of nested directories, each of which needs a file descriptor.
const MAX_DEPTH: usize = 512;

/// Flags to open a directory for reading.
pub const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// An open root directory.
#[derive(Debug)]
pub struct Root {
    fd: OwnedFd,
    path: PathBuf,
}

impl Root {
    /// Opens the directory, and raises the limit of open files for the traversal and the queued
    /// files.
    pub fn new(path: &Path) -> Result<Self> {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })
            .context("raise the limit of open files for", "")?;

        let fd = rustix::fs::open(path, DIRECTORY, Mode::empty()).context("open", "")?;
        Ok(Self { fd, path: path.into() })
    }

    /// Opens a relative path without following any symbolic link. The empty path is the root.
    pub fn open(&self, path: &Path, flags: OFlags) -> Result<OwnedFd> {
        let relative = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        rustix::fs::openat2(&self.fd, relative, flags | OFlags::CLOEXEC, Mode::empty(), resolve)
            .context("open", path)
    }

    /// Returns an absolute path, for system calls that accept no directory descriptor. The mount
    /// does not follow links.
    pub fn absolute(&self, path: &Path) -> PathBuf {
        self.path.join(path)
    }
}

impl AsFd for Root {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Returns `name` if it is a single path component other than `.` and `..`.
pub fn parse_name(name: &[u8]) -> Result<&OsStr> {
    if matches!(name, b"" | b"." | b"..") || name.contains(&b'/') || name.contains(&0) {
        return Err(Error::Protocol("invalid file name"));
    }
    Ok(OsStr::from_bytes(name))
}

/// Returns the path of an entry of `parent`, which is `depth` directories deep. Fails if it exceeds
/// a limit.
pub fn join(parent: &Path, name: &OsStr, depth: usize) -> Result<PathBuf> {
    let path = parent.join(name);
    if path.as_os_str().len() > MAX_PATH_LEN {
        return Err(Error::Limit { path, limit: MAX_PATH_LEN, unit: "bytes per path" });
    }
    if depth > MAX_DEPTH {
        return Err(Error::Limit { path, limit: MAX_DEPTH, unit: "nested directories" });
    }
    Ok(path)
}
