//! Errors from reading a repository or the files of a stack.

use serde::{Deserialize, Serialize};

/// Cause of a [`SourceError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorKind {
    /// The URL, ref or credentials are malformed.
    InvalidRepository,
    /// The server could not be reached, or did not deliver the commit.
    Unavailable,
    /// The HTTP server requires credentials or rejected them.
    Unauthorized,
    /// The SSH server's key is not in the known hosts.
    UnknownHostKey,
    /// The repository has no such branch or tag.
    RefNotFound,
    /// The commit or the submitted files are invalid, or exceed a limit.
    InvalidContent,
    /// `swarmd-stack`, `git` or `ssh` is missing or failed for a reason that is unrelated to the
    /// input.
    Internal,
}

/// Error returned if a source cannot be read. The message contains no credentials, and has one line
/// per Compose error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct SourceError {
    pub kind: ErrorKind,
    pub message: String,
}

impl SourceError {
    /// Creates an error.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Creates an [`ErrorKind::InvalidContent`] error.
    pub fn invalid_content(error: impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::InvalidContent, error.to_string())
    }

    /// Creates an [`ErrorKind::Internal`] error for a failed `action`, such as "start git".
    pub fn internal(action: &str, error: impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::Internal, format!("failed to {action}: {error}"))
    }

    /// Returns whether the same commit may succeed later, because the error concerns the server,
    /// the access to it or this host.
    pub fn is_transient(&self) -> bool {
        self.kind != ErrorKind::InvalidContent
    }
}
