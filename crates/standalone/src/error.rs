//! Why a container or network could not be had, in variants by what the caller can do.

use swarm_engine::EngineError;
use swarm_overlay_net::NetError;

#[derive(Debug, thiserror::Error)]
pub enum ContainersError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Net(#[from] NetError),
    /// Another container, a service or a process of the host has it.
    #[error("port {port} of the host is taken by {holder}")]
    PortInUse { port: u16, holder: String },
    /// The node's data plane cannot be opened.
    #[error("networks of this node: {0}")]
    NetUnavailable(String),
    #[error("names of the container: {0}")]
    Dns(#[source] std::io::Error),
    /// The container belongs to a task, so its service decides.
    #[error("container {0} belongs to a task of the cluster: change its service")]
    ManagedByTask(String),
    /// It runs already, or does not run.
    #[error("{0}")]
    InvalidState(String),
    /// No program in the container takes connections there.
    #[error("nothing answers on port {port} of container {container}: {}", .reason.kind())]
    DialFailed { container: String, port: u16, reason: std::io::Error },
    /// The request makes no sense.
    #[error("{0}")]
    Invalid(String),
    #[error("network {0} not found")]
    NetworkNotFound(String),
    /// The cluster does not let the container into its network.
    #[error("could not attach to network {network}: {reason}")]
    AttachRejected { network: String, reason: String },
    /// The cluster's managers cannot be asked for an address now.
    #[error("could not attach to network {network} of the cluster: {reason}")]
    ManagerUnavailable { network: String, reason: String },
    #[error("network with name {0} already exists")]
    NetworkExists(String),
    #[error("network {network} has active endpoints: {containers}")]
    NetworkInUse { network: String, containers: String },
    #[error("{0} is a pre-defined network and cannot be removed")]
    Predefined(String),
    #[error("write the records of networks: {0}")]
    State(#[source] std::io::Error),
}

pub type Result<T, E = ContainersError> = std::result::Result<T, E>;

impl ContainersError {
    /// That of a command that could not be run, as a shell has it.
    pub fn exit_code(&self) -> Option<i32> {
        match self {
            Self::Engine(error) => error.exit_code(),
            _ => None,
        }
    }
}
