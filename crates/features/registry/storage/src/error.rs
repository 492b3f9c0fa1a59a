//! Errors of operations on the registry storage.

use std::io;

pub(crate) type Result<T, E = StorageError> = std::result::Result<T, E>;

/// Error of an operation on the registry storage.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("image {0} not found in the cluster registry")]
    NotFound(String),
    #[error("image {image} is in use by {}", users.join(", "))]
    InUse { image: String, users: Vec<String> },
    #[error("{0} is part of another image or attached to it: remove that image instead")]
    Referenced(String),
    #[error("the registry storage has more than {0} entries")]
    TooLarge(usize),
    #[error("failed to {action} {path}: {error}")]
    Io { action: &'static str, path: String, error: io::Error },
}

impl StorageError {
    pub(crate) fn io(action: &'static str, path: &str, error: io::Error) -> Self {
        Self::Io { action, path: path.to_owned(), error }
    }
}
