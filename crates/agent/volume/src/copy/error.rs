//! Errors of a copy, and their [`ErrorKind`].

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use crate::job::{ErrorKind, JobError};

pub type Result<T> = std::result::Result<T, Error>;

/// Reason why a copy or one of its rounds ended early. Paths are relative to the volume.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to {operation} {:?}: {source}", Path::new("/").join(path))]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot copy {:?}: the limit is {limit} {unit}", abbreviate(path))]
    Limit { path: PathBuf, limit: usize, unit: &'static str },
    #[error("{:?} was modified after the volume's writers were stopped", Path::new("/").join(.0))]
    Modified(PathBuf),
    #[error("the connection to the other node was lost: {0}")]
    Disconnected(io::Error),
    #[error("invalid data from the other node: {0}")]
    Protocol(&'static str),
    #[error("the source node uses transfer protocol {actual}, but this node requires {expected}")]
    Version { actual: u32, expected: u32 },
    #[error("the source node failed: {0}")]
    Sender(String),
    #[error(
        "insufficient disk space: {} needed, {} available, of which {} must remain free",
        format_size(*needed), format_size(*available), format_size(*reserved)
    )]
    DiskSpace { needed: u64, available: u64, reserved: u64 },
    #[error("insufficient disk space: {needed} inodes needed, {available} available")]
    Inodes { needed: u64, available: u64 },
    #[error("the filesystem does not support reflinks: {0}")]
    NoReflinks(Errno),
    #[error("the live round was canceled in order to start the final round")]
    Canceled,
}

impl Error {
    /// Returns whether the filesystem or a quota is full.
    pub fn is_disk_full(&self) -> bool {
        matches!(self.errno(), Some(Errno::NOSPC | Errno::DQUOT))
    }

    /// Returns whether the cause can be a file that was concurrently removed, replaced or leased.
    pub fn is_race(&self) -> bool {
        match self {
            Self::Modified(_) => true,
            _ => matches!(
                self.errno(),
                Some(
                    Errno::NOENT
                        | Errno::NOTDIR
                        | Errno::LOOP
                        | Errno::INVAL
                        | Errno::NXIO
                        | Errno::ACCESS
                        | Errno::AGAIN
                        | Errno::STALE
                )
            ),
        }
    }

    fn errno(&self) -> Option<Errno> {
        match self {
            Self::Io { source, .. } => Errno::from_io_error(source),
            _ => None,
        }
    }
}

impl From<Error> for JobError {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Disconnected(_) => ErrorKind::Interrupted,
            Error::Protocol(_) => ErrorKind::Corrupt,
            Error::DiskSpace { .. } | Error::Inodes { .. } => ErrorKind::InsufficientSpace,
            Error::NoReflinks(_) | Error::Version { .. } => ErrorKind::Unsupported,
            error if error.is_disk_full() => ErrorKind::InsufficientSpace,
            _ => ErrorKind::Other,
        };
        Self::new(kind, error.to_string())
    }
}

/// Conversion of a system call's error to [`Error::Io`].
pub trait Context<T> {
    /// Adds the operation, as a verb, and the path.
    fn context(self, operation: &'static str, path: impl AsRef<Path>) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for std::result::Result<T, E> {
    fn context(self, operation: &'static str, path: impl AsRef<Path>) -> Result<T> {
        self.map_err(|error| Error::Io {
            operation,
            path: path.as_ref().into(),
            source: error.into(),
        })
    }
}

/// Returns the start of a path that may be too long for a message.
fn abbreviate(path: &Path) -> String {
    const MAX_CHARS: usize = 200;
    let path = path.to_string_lossy();
    let ellipsis = if path.chars().count() > MAX_CHARS { "..." } else { "" };
    format!("/{}{ellipsis}", path.chars().take(MAX_CHARS).collect::<String>())
}

fn format_size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}
