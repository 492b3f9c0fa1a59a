//! Engine errors, grouped by how the caller can handle them.

use std::fmt::Display;
use std::path::PathBuf;

/// Error from an engine operation. The message is shown to users in the task status.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The image is not in the store; pull it first.
    #[error("image not found: {0}")]
    ImageNotFound(String),
    /// No container has this ID or name.
    #[error("no such container: {0}")]
    NotFound(String),
    /// The name is already used by the container with this ID.
    #[error("container name {name} is already in use by container {id}")]
    AlreadyExists { name: String, id: String },
    /// A bind mount's source is missing on this node.
    #[error("invalid mount config for type \"bind\": bind source path does not exist: {}", .0.display())]
    BindSourceMissing(PathBuf),
    /// The image of an image mount is not in the store.
    #[error("no such image to mount: {0}")]
    MountedImageNotFound(String),
    /// The container's command cannot run. `code` is 127 (not found) or 126 (not executable).
    #[error("container {container}: {message}")]
    NotExecutable { container: String, message: String, code: i32 },
    /// The host cannot create a user namespace for the container.
    #[error("failed to create user namespace for container {container}: {message}")]
    UserNamespace { container: String, message: String },
    /// The spec is invalid or requests an unsupported feature.
    #[error("invalid container {container}: {message}")]
    InvalidSpec { container: String, message: String },
    /// The operation is not valid in the container's current state.
    #[error("container {container} is {state}, cannot {operation}")]
    InvalidState { container: String, state: &'static str, operation: &'static str },
    /// No volume has this name.
    #[error("no such volume: {0}")]
    VolumeNotFound(String),
    /// The volume is mounted by a container.
    #[error("volume {volume} is in use by container {container}")]
    VolumeInUse { volume: String, container: String },
    /// An operation requires exclusive access to the volume.
    #[error("volume {0} is locked by a move, backup or restore: retry after it has ended")]
    VolumeFenced(String),
    /// The node does not have the required copy of a managed volume.
    #[error("this node does not have the required copy of volume {0}")]
    WrongCopy(String),
    /// The volume's name, driver or options are invalid.
    #[error("invalid volume {name}: {reason}")]
    InvalidVolume { name: String, reason: String },
    /// The filesystem specified by the volume options could not be mounted.
    #[error("cannot mount volume {volume}: {reason}")]
    VolumeMount { volume: String, reason: String },
    /// A plugin is missing, is not responding or rejected a request.
    #[error(transparent)]
    Plugin(#[from] crate::plugin::PluginError),
    /// Container cgroups cannot be created under the configured parent.
    #[error(transparent)]
    Cgroup(#[from] crate::cgroup::subtree::SubtreeError),
    /// The configured cgroup driver cannot be used.
    #[error(transparent)]
    CgroupDriver(#[from] crate::cgroup::driver::DriverError),
    /// The shim failed to set up the container or is not responding.
    #[error("container {container}: {message}")]
    Shim { container: String, message: String },
    /// The image store failed.
    #[error(transparent)]
    Image(swarm_image::ImageError),
    /// The node's disk is full.
    #[error(transparent)]
    InsufficientSpace(#[from] swarm_disk::InsufficientSpace),
    /// A file or socket operation failed.
    #[error("failed to {context}: {}", swarm_disk::ErrorDisplay(source))]
    Io { context: String, source: std::io::Error },
}

impl From<tokio::task::JoinError> for EngineError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::io("run blocking task")(error.into())
    }
}

impl EngineError {
    /// Returns a function that wraps an I/O error with `context`, a verb phrase that describes the
    /// operation.
    pub(crate) fn io(context: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let context = context.into();
        move |source| Self::Io { context, source }
    }

    /// Returns a function that reports a problem with the spec of `container`.
    pub(crate) fn invalid_spec<E: Display>(container: &str) -> impl FnOnce(E) -> Self {
        move |error| Self::InvalidSpec {
            container: container.to_owned(),
            message: error.to_string(),
        }
    }

    /// Returns the message without the container name, for callers that already identify the
    /// container.
    pub fn short_message(&self) -> String {
        match self {
            Self::NotExecutable { message, .. } | Self::Shim { message, .. } => message.clone(),
            Self::UserNamespace { message, .. } => {
                format!("failed to create user namespace: {message}")
            }
            Self::InvalidSpec { message, .. } => format!("invalid container: {message}"),
            Self::InvalidState { state, operation, .. } => {
                format!("the container is {state}, cannot {operation}")
            }
            other => other.to_string(),
        }
    }

    /// Returns the exit code that Docker reports for this failure, if any.
    pub fn exit_code(&self) -> Option<i32> {
        match self {
            Self::NotExecutable { code, .. } => Some(*code),
            _ => None,
        }
    }
}
