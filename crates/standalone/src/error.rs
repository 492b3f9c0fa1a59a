//! Errors for standalone containers and local networks, grouped by how the caller can handle them.

use swarm_engine::EngineError;
use swarm_overlay_net::NetError;

/// Error returned by operations on standalone containers and local networks.
#[derive(Debug, thiserror::Error)]
pub enum ContainersError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Net(#[from] NetError),
    /// The host port is used by another container, a service or a host process.
    #[error("host port {port} is already in use by {holder}")]
    PortInUse { port: u16, holder: String },
    /// The node's data plane could not be opened.
    #[error("node networking is unavailable: {0}")]
    NetUnavailable(String),
    #[error("failed to configure container DNS: {0}")]
    Dns(#[source] std::io::Error),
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
    #[error("network {0} not found")]
    NetworkNotFound(String),
    /// The cluster rejected the network attachment.
    #[error("could not attach to network {network}: {reason}")]
    AttachRejected { network: String, reason: String },
    /// No manager is reachable to allocate an address.
    #[error("could not attach to network {network}: {reason}")]
    ManagerUnavailable { network: String, reason: String },
    #[error("network with name {0} already exists")]
    NetworkExists(String),
    #[error("network {network} has active endpoints: {containers}")]
    NetworkInUse { network: String, containers: String },
    #[error("{0} is a pre-defined network and cannot be removed")]
    PredefinedNetwork(String),
    #[error("failed to write network records: {0}")]
    NetworkStore(#[source] std::io::Error),
}

pub type Result<T, E = ContainersError> = std::result::Result<T, E>;

impl ContainersError {
    /// Returns the shell-style exit code if the error is a failure to execute the command.
    pub fn exit_code(&self) -> Option<i32> {
        match self {
            Self::Engine(error) => error.exit_code(),
            _ => None,
        }
    }
}
