//! Control protocol between the daemon and the keeper process. It must remain backward compatible,
//! because a daemon may connect to a keeper from an older release.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::client::Protocol;

/// Request from the daemon.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Fetches the socket stored for `path`. The descriptor is attached to the response.
    Take { path: PathBuf },
    /// Stores the socket descriptor attached to the request.
    Store { path: PathBuf, file: FileId },
    /// Terminates the keeper because its sockets are no longer needed.
    Shutdown,
}

impl Protocol for Request {
    type Response = Response;
    const BINARY: &'static str = "swarmd-sockets";
    const STOP: Self = Self::Shutdown;
    /// Every keeper understands this request, and none has a socket for the empty path.
    const PING: Self = Self::Take { path: PathBuf::new() };

    /// The keeper closes the connection instead of rejecting a request.
    fn error(_: &Response) -> Option<&str> {
        None
    }
}

/// Response from the keeper.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Response {
    /// Identity of the socket file at the time it was stored. `None` if no socket was requested or
    /// found.
    pub file: Option<FileId>,
}

/// Device and inode numbers, used to detect that the file at a path was replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    /// Returns the identity of the file currently at `path`.
    pub fn from_path(path: &Path) -> io::Result<Self> {
        let metadata = fs::symlink_metadata(path)?;
        Ok(Self { device: metadata.dev(), inode: metadata.ino() })
    }
}
