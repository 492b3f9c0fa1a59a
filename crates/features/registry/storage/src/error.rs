//! Errors of operations on the registry storage.

use std::io;

pub(crate) type Result<T, E = StorageError> = std::result::Result<T, E>;

/// Error of an operation on the registry storage.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The named tag or digest does not exist.
    #[error("image {0} not found in the cluster registry")]
    NotFound(String),
    /// The image cannot be removed. `users` describes what needs it, such as `service web`.
    #[error("image {image} is in use by {}", users.join(", "))]
    InUse { image: String, users: Vec<String> },
    /// The named manifest is a platform, signature or attestation of another image.
    #[error("{0} is part of another image or attached to it: remove that image instead")]
    Referenced(String),
    /// A directory or the entire storage exceeds this limit on the number of entries.
    #[error("the registry storage has more than {0} entries")]
    TooLarge(usize),
    /// A file system operation failed.
    #[error("failed to {action} {path}: {error}")]
    Io { action: &'static str, path: String, error: io::Error },
}

impl StorageError {
    pub(crate) fn io(action: &'static str, path: &str, error: io::Error) -> Self {
        Self::Io { action, path: path.to_owned(), error }
    }
}
