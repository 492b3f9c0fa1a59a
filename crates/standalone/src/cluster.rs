//! Networks of the cluster, which containers of this node may join where they are attachable. The managers give out the addresses
//! there, so a container cannot start in one while none of them answers; one that runs needs nobody.

use std::net::{Ipv4Addr, Ipv6Addr};

use futures::future::BoxFuture;
use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use swarm_dns::supervisor::Supervisor;
use swarm_overlay_net::Ipv6Subnet;

/// A network of the cluster, as it was when the container came into it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterNetwork {
    pub id: String,
    pub name: String,
    /// The one of its subnets that the container's address is in.
    pub subnet: Ipv4Net,
    pub gateway: Ipv4Addr,
    pub subnet6: Option<Ipv6Net>,
    pub gateway6: Option<Ipv6Addr>,
    pub is_internal: bool,
}

impl ClusterNetwork {
    /// Its IPv6 subnet, with the gateway of all containers.
    pub fn ipv6(&self) -> Option<Ipv6Subnet> {
        Some(Ipv6Subnet { subnet: self.subnet6?, gateway: self.gateway6? })
    }
}

/// A container in a network of the cluster, or one that asks for a place there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterAttachment {
    pub container: String,
    pub name: String,
    /// Name or id.
    pub network: String,
    pub aliases: Vec<String>,
    /// The address that it has, or is always to have.
    pub address: Option<Ipv4Addr>,
}

/// Why a container is not let into a network of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AttachError {
    /// The cluster has none of this name, or there is no cluster.
    NotFound,
    /// The managers cannot be asked now.
    Unavailable(String),
    Rejected(String),
}

/// What the cluster does for containers that it does not run.
pub trait ClusterNetworks: Send + Sync {
    /// Gives a container an address in a network, which is up when this ends. `names` resolves names for it.
    fn attach(
        &self,
        attachment: ClusterAttachment,
        dns: Supervisor,
    ) -> BoxFuture<'static, Result<(ClusterNetwork, Ipv4Addr), AttachError>>;
    /// Frees what a container has in this network, by its id, or in all.
    fn detach(&self, container: &str, network: Option<&str>);
    /// Others find the container by this name from now on.
    fn rename(&self, container: &str, name: &str);
    /// Whether this node is in a cluster now.
    fn is_member(&self) -> bool;
    /// Says which containers are in networks of the cluster when the daemon starts.
    fn resume(&self, attachments: Vec<ClusterAttachment>, dns: Option<Supervisor>);
}

/// For containers of a host that never is in a cluster.
#[derive(Debug, Clone, Copy)]
pub struct NoCluster;

impl ClusterNetworks for NoCluster {
    fn attach(
        &self,
        _: ClusterAttachment,
        _: Supervisor,
    ) -> BoxFuture<'static, Result<(ClusterNetwork, Ipv4Addr), AttachError>> {
        Box::pin(async { Err(AttachError::NotFound) })
    }

    fn detach(&self, _: &str, _: Option<&str>) {}

    fn rename(&self, _: &str, _: &str) {}

    fn is_member(&self) -> bool {
        false
    }

    fn resume(&self, _: Vec<ClusterAttachment>, _: Option<Supervisor>) {}
}
