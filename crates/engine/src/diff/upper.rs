//! Host-side access to a container's overlayfs upper directory. The container can modify the
//! directory concurrently, so symlinks are never followed: they could point to host files.

use std::fs::{self, ReadDir};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat, openat2};
use swarm_shim::inode::{Inode, descriptor_path};

use crate::plan::Plan;

/// Open handle to a container's upper directory.
pub struct UpperDir(OwnedFd);

impl UpperDir {
    /// Opens the upper directory. Returns `None` if the container was never started.
    pub fn open(plan: &Plan) -> io::Result<Option<Self>> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        match openat(CWD, plan.dir.join("upper"), flags, Mode::empty()) {
            Ok(dir) => Ok(Some(Self(dir))),
            Err(rustix::io::Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens a container path with `O_PATH`, without following symlinks or crossing mounts.
    pub fn open_path(&self, path: &Path) -> io::Result<Inode> {
        let path = path.strip_prefix("/").unwrap_or(path);
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };

        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Inode::new(openat2(&self.0, path, flags, Mode::empty(), resolve)?)
    }

    /// Lists a directory. Returns `None` if it was removed concurrently.
    pub fn entries(&self, dir: &Path) -> io::Result<Option<ReadDir>> {
        match self.open_path(dir).and_then(|inode| fs::read_dir(descriptor_path(&inode))) {
            Ok(entries) => Ok(Some(entries)),
            Err(error) if is_stale_entry(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Returns whether `error` indicates that the container removed or replaced the file after it was
/// listed.
pub fn is_stale_entry(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
        || error.raw_os_error() == Some(libc::ELOOP)
}
