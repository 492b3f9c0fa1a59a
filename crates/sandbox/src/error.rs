//! Errors for sandboxes and node-local networks.

use swarm_overlay_net::NetError;

/// Error returned by operations on sandboxes and node-local networks.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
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
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The requested address is allocated or reserved.
    #[error("address already in use")]
    AddressInUse,
    #[error("no available IPv4 addresses in network {0}")]
    AddressesExhausted(String),
    #[error("network {0} not found")]
    NetworkNotFound(String),
    #[error("network with name {0} already exists")]
    NetworkExists(String),
    #[error("network {network} has active endpoints: {containers}")]
    NetworkInUse { network: String, containers: String },
    #[error("{0} is a pre-defined network and cannot be removed")]
    PredefinedNetwork(String),
    #[error("failed to access network records: {0}")]
    NetworkStore(#[source] std::io::Error),
}

pub(crate) type Result<T, E = SandboxError> = std::result::Result<T, E>;
