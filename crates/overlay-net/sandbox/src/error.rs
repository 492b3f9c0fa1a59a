//! Errors for sandboxes and node-local networks.

use std::net::SocketAddr;

use swarm_overlay_net::{NetError, PortHolder};

use crate::sandboxes::OpenNetError;

/// Error returned by operations on sandboxes and node-local networks.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    #[error(transparent)]
    Net(NetError),
    /// The host port is used by another container or a service. Scripts match on this message.
    #[error("bind for {address} failed: port is already allocated (by {holder})")]
    PortAllocated { address: SocketAddr, holder: PortHolder },
    /// The host port is used by a host process.
    #[error("failed to bind host port {address}/{protocol}: address already in use by {holder}")]
    PortInUse { address: SocketAddr, protocol: &'static str, holder: PortHolder },
    /// The node's data plane could not be opened.
    #[error("node networking is unavailable: {0}")]
    NetUnavailable(OpenNetError),
    #[error("failed to configure container DNS: {0}")]
    Dns(#[source] std::io::Error),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The request conflicts with existing networks or endpoints.
    #[error("{0}")]
    Forbidden(String),
    /// The requested address is allocated or reserved.
    #[error("address already in use")]
    AddressInUse,
    #[error("no available IPv4 addresses in network {0}")]
    AddressesExhausted(String),
    #[error("network {0} not found")]
    NetworkNotFound(String),
    #[error(
        "configuration network \"{0}\" does not exist on this node: create it with 'docker \
         network create --config-only'"
    )]
    ConfigNotFound(String),
    #[error("network with name {0} already exists")]
    NetworkExists(String),
    #[error("network {network} has active endpoints: {containers}")]
    NetworkInUse { network: String, containers: String },
    #[error("{0} is a pre-defined network and cannot be removed")]
    PredefinedNetwork(String),
    #[error("failed to access network records: {0}")]
    NetworkStore(#[source] std::io::Error),
}

impl From<NetError> for SandboxError {
    fn from(error: NetError) -> Self {
        match error {
            NetError::PortInUse { address, protocol, holder: holder @ PortHolder::Process(_) } => {
                Self::PortInUse { address, protocol, holder }
            }
            NetError::PortInUse { address, holder, .. } => Self::PortAllocated { address, holder },
            error => Self::Net(error),
        }
    }
}

pub(crate) type Result<T, E = SandboxError> = std::result::Result<T, E>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_conflict_names_the_container() {
        let address = SocketAddr::from(([0, 0, 0, 0], 80));
        let holder = PortHolder::Sandbox("node-0123456789abcdef".to_owned());
        let message = SandboxError::PortAllocated { address, holder }.to_string();
        assert!(
            message.ends_with("port is already allocated (by container 0123456789ab)"),
            "{message}"
        );
    }
}
