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
    #[error(
        "labs require root privileges to create namespaces, links and mounts: run as root, or \
         create a lab with --driver docker"
    )]
    NotRoot,
    /// The process runs as root, but is confined.
    #[error(
        "labs require the capabilities CAP_SYS_ADMIN and CAP_NET_ADMIN: run this command on the \
         host or in a privileged container, or create a lab with --driver docker"
    )]
    MissingCapabilities,
    /// The user has no directory for the records of Docker labs.
    #[error("failed to find the home directory: set HOME or XDG_STATE_HOME")]
    NoHome,
    /// The `docker` CLI is not installed.
    #[error("command \"docker\" not found: install Docker Engine or Docker Desktop")]
    DockerMissing,
    /// The Docker engine does not respond, with the message of the CLI.
    #[error("failed to connect to Docker: start it, and check that you may use it ({0})")]
    DockerUnreachable(String),
    /// Docker does not have the daemon's image.
    #[error(
        "image {image} is not available: load a release's swarmd-image archive with 'docker load \
         --input FILE', or specify --image ({message})"
    )]
    ImageUnavailable { image: String, message: String },
    /// A new lab could be neither created nor removed.
    #[error("{error}; the lab was not removed: {cleanup}")]
    NotRemoved { error: Box<Self>, cleanup: Box<Self> },
    /// Required system commands are not installed.
    #[error("the lab needs more packages: install {}", packages.join(" "))]
    MissingTools { packages: Vec<&'static str> },
    /// A system command failed.
    #[error("{command} failed: {message}")]
    Tool { command: String, message: String },
    /// A filesystem, mount or process operation failed.
    #[error("failed to {action}: {source}")]
    System { action: String, source: std::io::Error },
    /// `swarmd` exited unexpectedly.
    #[error("swarmd on host {host} is not running; last lines of {log}:\n{tail}")]
    DaemonExited { host: String, log: String, tail: String },
    /// An operation timed out.
    #[error("{description} within {seconds} s")]
    Timeout { description: String, seconds: u64 },
    /// The lab was only partially removed. The operation can be retried safely.
    #[error("failed to fully remove lab {lab:?}:\n{}", failures.join("\n"))]
    PartialRemoval { lab: String, failures: Vec<String> },
}

impl LabError {
    /// Adds the result of removing what the failed operation had created.
    pub(crate) fn with_cleanup(self, cleanup: Result<(), Self>) -> Self {
        match cleanup {
            Ok(()) => self,
            Err(cleanup) => Self::NotRemoved { error: Box::new(self), cleanup: Box::new(cleanup) },
        }
    }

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
