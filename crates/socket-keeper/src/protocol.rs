//! What the daemon and the process say to each other. It is kept: a daemon takes over from the process of an older release.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// What the daemon asks for.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Give the socket that was bound to the path. It comes with the answer.
    Take { path: PathBuf },
    /// Have a copy of the socket that comes with the request.
    Store { path: PathBuf, file: FileId },
    /// End: the sockets are somebody else's now, or nobody's.
    Shutdown,
}

/// An answer.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Response {
    /// What the socket's path led to when it was kept; absent if no socket was asked for, or none is here.
    pub file: Option<FileId>,
}

/// Tells the file at a path from another one that took its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    /// Of the file that is at `path` now.
    pub fn from_path(path: &Path) -> io::Result<Self> {
        let metadata = fs::symlink_metadata(path)?;
        Ok(Self { device: metadata.dev(), inode: metadata.ino() })
    }
}
