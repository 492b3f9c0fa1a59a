//! The engine's errors, in variants by what the caller can do about them.

use std::path::PathBuf;

/// Why an operation of the engine failed. The status of a task shows the message to users.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The image is not in the store; pull it first.
    #[error("image not found: {0}")]
    ImageNotFound(String),
    /// No container has this id or name.
    #[error("no such container: {0}")]
    NotFound(String),
    /// The name is in use by the container with this id.
    #[error("container name {name} is already in use by container {id}")]
    AlreadyExists { name: String, id: String },
    /// A bind mount's source is missing on this node.
    #[error("bind source path does not exist: {}", .0.display())]
    BindSourceMissing(PathBuf),
    /// The container's command cannot run. `code` is 127 (not found) or 126 (not executable).
    #[error("container {container}: {message}")]
    NotExecutable { container: String, message: String, code: i32 },
    /// The host cannot give the container its own user namespace.
    #[error("container {container} cannot have users of its own: {message}")]
    UserNamespace { container: String, message: String },
    /// The specification is invalid or asks for something that this engine does not support.
    #[error("invalid container {container}: {message}")]
    InvalidSpec { container: String, message: String },
    /// The operation does not fit the container's state.
    #[error("container {container} is {state}, cannot {operation}")]
    InvalidState { container: String, state: &'static str, operation: &'static str },
    /// The container's shim is older than commands with streams of their own, or with privileges.
    #[error(
        "container {container} was started by an earlier version of swarmd, which cannot run \
         such commands: restart it"
    )]
    OutdatedShim { container: String },
    /// No volume has this name.
    #[error("no such volume: {0}")]
    VolumeNotFound(String),
    /// The volume is mounted by a container.
    #[error("volume {volume} is in use by container {container}")]
    VolumeInUse { volume: String, container: String },
    /// The volume's name, driver or options are invalid.
    #[error("invalid volume {name}: {reason}")]
    InvalidVolume { name: String, reason: String },
    /// The file system that the volume's options name cannot be mounted.
    #[error("cannot mount volume {volume}: {reason}")]
    VolumeMount { volume: String, reason: String },
    /// Containers cannot have cgroups below the configured parent.
    #[error(transparent)]
    Cgroup(#[from] crate::cgroup::subtree::SubtreeError),
    /// The shim could not set the container up or does not answer.
    #[error("container {container}: {message}")]
    Shim { container: String, message: String },
    /// The image store failed.
    #[error(transparent)]
    Image(crate::image::ImageError),
    /// The node's disk is full.
    #[error(transparent)]
    InsufficientSpace(#[from] swarm_disk::InsufficientSpace),
    /// A file or socket of the engine failed.
    #[error("{context}: {}", swarm_disk::ErrorDisplay(source))]
    Io { context: String, source: std::io::Error },
}

impl EngineError {
    /// Adds to an I/O error what was being done.
    pub(crate) fn io(context: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let context = context.into();
        move |source| Self::Io { context, source }
    }

    /// The message for those who know which container it is about.
    pub fn short_message(&self) -> String {
        match self {
            Self::NotExecutable { message, .. } | Self::Shim { message, .. } => message.clone(),
            Self::UserNamespace { message, .. } => {
                format!("the container cannot have users of its own: {message}")
            }
            Self::InvalidSpec { message, .. } => format!("invalid container: {message}"),
            Self::InvalidState { state, operation, .. } => {
                format!("the container is {state}, cannot {operation}")
            }
            other => other.to_string(),
        }
    }

    /// The exit code Docker gives a container that failed this way, if it has one.
    pub fn exit_code(&self) -> Option<i32> {
        match self {
            Self::NotExecutable { code, .. } => Some(*code),
            _ => None,
        }
    }
}
