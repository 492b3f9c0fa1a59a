//! Errors of the client configuration.

use std::io;
use std::path::{Path, PathBuf};

use crate::endpoint::InvalidEndpoint;

/// Error in reading, writing or resolving the client configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file operation failed. `action` is a verb, such as `read`.
    #[error("failed to {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// The content of `location`, a file or context, is malformed.
    #[error("{location}")]
    Invalid { location: String, source: Box<dyn std::error::Error + Send + Sync> },
    #[error(transparent)]
    Endpoint(#[from] InvalidEndpoint),
    #[error(transparent)]
    Name(#[from] swarm_api::name::NameError),
    #[error(
        "failed to locate the context directory: set SWARM_CONFIG or {}",
        swarm_platform::path::HOME_ENV
    )]
    NoDirectory,
    #[error("context {0} not found: run 'swarmctl context ls' to list contexts")]
    NotFound(String),
    #[error("context {0} already exists: remove it first or choose another name")]
    AlreadyExists(String),
    #[error("context {0} has no hosts: remove it, then create or import it again")]
    NoHosts(String),
    #[error("the default context cannot be removed")]
    RemoveDefault,
    #[error("{} already exists: specify another directory with --output", .0.display())]
    DirectoryExists(PathBuf),
}

impl ConfigError {
    /// Returns a function that converts the error of an `action` on `path`.
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_owned(), source }
    }

    /// Returns the error for malformed content in `location`.
    pub(super) fn invalid(
        location: impl ToString,
        source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        Self::Invalid { location: location.to_string(), source: source.into() }
    }
}

/// Result of a configuration operation.
pub(super) type Result<T> = std::result::Result<T, ConfigError>;
