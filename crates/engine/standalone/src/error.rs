//! Errors for standalone containers, grouped by how the caller can handle them.

use swarm_engine::EngineError;
use swarm_overlay_net::NetError;
use swarm_sandbox::SandboxError;

/// Error returned by operations on standalone containers.
#[derive(Debug, thiserror::Error)]
pub enum ContainersError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
    /// The container belongs to a task and must be managed through its service.
    #[error("container {0} is managed by a swarm task: update its service instead")]
    ManagedByTask(String),
    /// The operation is not valid in the container's current state.
    #[error("{0}")]
    InvalidState(String),
    /// No process in the container accepted the connection.
    #[error("failed to connect to port {port} of container {container}: {}", .reason.kind())]
    DialFailed { container: String, port: u16, reason: std::io::Error },
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The cluster rejected the network attachment.
    #[error("could not attach to network {network}: {reason}")]
    AttachRejected { network: String, reason: String },
    /// No manager is reachable to allocate an address.
    #[error("could not attach to network {network}: {reason}")]
    ManagerUnavailable { network: String, reason: String },
}

pub type Result<T, E = ContainersError> = std::result::Result<T, E>;

impl From<NetError> for ContainersError {
    fn from(error: NetError) -> Self {
        Self::Sandbox(error.into())
    }
}

impl ContainersError {
    /// Returns the shell-style exit code if the error is a failure to execute the command.
    pub fn exit_code(&self) -> Option<i32> {
        match self {
            Self::Engine(error) => error.exit_code(),
            _ => None,
        }
    }
}
