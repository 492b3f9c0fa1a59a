//! Error type for lab operations.

use std::path::{Path, PathBuf};

/// Error returned by lab operations. Messages are suitable for display to the user.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// An option, name or request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The lab does not exist.
    #[error("lab {0:?} not found")]
    NoSuchLab(String),
    /// The host does not exist in the lab.
    #[error("host {host:?} not found in lab {lab:?} (available hosts: {available})")]
    NoSuchHost { lab: String, host: String, available: String },
    /// The lab record is missing or corrupt. The lab can still be removed with `down`.
    #[error("failed to read lab record in {}: {reason}", path.display())]
    Record { path: PathBuf, reason: String },
    /// Creating namespaces and links requires root.
    #[error("labs require root privileges to create namespaces, links and mounts")]
    NotRoot,
    /// A required system command is not installed.
    #[error("command {executable:?} not found: install the {package} package")]
    MissingTool { executable: String, package: &'static str },
    /// A system command failed.
    #[error("{command} failed: {message}")]
    Tool { command: String, message: String },
    /// A filesystem, mount or process operation failed.
    #[error("failed to {action}: {source}")]
    System { action: String, source: std::io::Error },
    /// `swarmd` exited unexpectedly.
    #[error("swarmd on host {host} is not running; last lines of {}:\n{tail}", log.display())]
    DaemonExited { host: String, log: PathBuf, tail: String },
    /// An operation timed out.
    #[error("{description} within {seconds} s")]
    Timeout { description: String, seconds: u64 },
    /// The lab was only partially removed. The operation can be retried safely.
    #[error("failed to fully remove lab {lab:?}:\n{}", failures.join("\n"))]
    PartialRemoval { lab: String, failures: Vec<String> },
}

impl LabError {
    /// Returns a `map_err` adapter that produces `failed to <action>: <source>`.
    pub(crate) fn system<E: Into<std::io::Error>>(
        action: impl Into<String>,
    ) -> impl FnOnce(E) -> Self {
        let action = action.into();
        move |source| Self::System { action, source: source.into() }
    }

    /// Like [`LabError::system`], for an operation on `path`.
    pub(crate) fn with_path<E: Into<std::io::Error>>(
        verb: &str,
        path: &Path,
    ) -> impl FnOnce(E) -> Self {
        Self::system(format!("{verb} {}", path.display()))
    }
}
