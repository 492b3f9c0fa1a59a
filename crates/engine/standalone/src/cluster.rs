//! Interface to attachable cluster networks.
//!
//! The managers allocate addresses in these networks, so a container cannot start in one while no
//! manager is reachable. Running containers do not depend on the managers.

use std::net::{Ipv4Addr, Ipv6Addr};

use futures::future::BoxFuture;
use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use swarm_overlay_net::Ipv6Subnet;

/// Snapshot of a cluster network, taken when the container attached to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterNetwork {
    pub id: String,
    pub name: String,
    /// The subnet that contains the container's address.
    pub subnet: Ipv4Net,
    pub gateway: Ipv4Addr,
    pub subnet6: Option<Ipv6Net>,
    pub gateway6: Option<Ipv6Addr>,
    pub is_internal: bool,
}

impl ClusterNetwork {
    /// Returns the IPv6 subnet and its gateway, if IPv6 is enabled.
    pub fn ipv6(&self) -> Option<Ipv6Subnet> {
        Some(Ipv6Subnet { subnet: self.subnet6?, gateway: self.gateway6? })
    }
}

/// An existing or requested attachment of a container to a cluster network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterAttachment {
    pub container_id: String,
    pub container_name: String,
    /// Network name or ID.
    pub network: String,
    pub aliases: Vec<String>,
    /// Current or static address of the container.
    pub address: Option<Ipv4Addr>,
}

/// Error from attaching a container to a cluster network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AttachError {
    /// The network does not exist, or the node is not in a cluster.
    NotFound,
    /// The managers are currently unreachable.
    Unavailable(String),
    /// The managers rejected the attachment.
    Rejected(String),
}

/// Cluster network operations for standalone containers.
pub trait ClusterNetworks: Send + Sync {
    /// Allocates an address for a container in a network. The network is set up when the future
    /// completes.
    fn attach(
        &self,
        attachment: ClusterAttachment,
    ) -> BoxFuture<'static, Result<(ClusterNetwork, Ipv4Addr), AttachError>>;
    /// Releases the container's attachment to the network with the specified ID, or to all
    /// networks.
    fn detach(&self, container: &str, network: Option<&str>);
    /// Updates the container's name in cluster DNS.
    fn rename(&self, container: &str, name: &str);
    /// Returns whether the node is currently in a cluster.
    fn is_cluster_member(&self) -> bool;
    /// Reports the existing attachments at daemon startup.
    fn resume_attachments(&self, attachments: Vec<ClusterAttachment>);
}

/// Implementation for hosts that never join a cluster.
#[derive(Debug, Clone, Copy)]
pub struct NoCluster;

impl ClusterNetworks for NoCluster {
    fn attach(
        &self,
        _: ClusterAttachment,
    ) -> BoxFuture<'static, Result<(ClusterNetwork, Ipv4Addr), AttachError>> {
        Box::pin(async { Err(AttachError::NotFound) })
    }

    fn detach(&self, _: &str, _: Option<&str>) {}

    fn rename(&self, _: &str, _: &str) {}

    fn is_cluster_member(&self) -> bool {
        false
    }

    fn resume_attachments(&self, _: Vec<ClusterAttachment>) {}
}
