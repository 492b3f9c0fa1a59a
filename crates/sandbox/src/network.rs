//! Node-local networks: the default network, `bridge`, and the networks created by `docker network create`.
//!
//! Tasks and standalone containers share the default network. As in Docker, it does not resolve container names.

pub(crate) mod store;
pub(crate) mod subnet;

use std::net::Ipv4Addr;

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use swarm_overlay_net::Ipv6Subnet;
use swarm_overlay_net::{NODE_LOCAL_PREFIX, NetworkTable};

use crate::error::{Result, SandboxError};

/// Name of the default network.
pub const DEFAULT_NETWORK_NAME: &str = "bridge";

/// A node-local network.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Network {
    /// Network ID of 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    /// Creation time in nanoseconds since the Unix epoch.
    pub created_at: u64,
    pub subnet: Ipv4Net,
    pub gateway: Ipv4Addr,
    /// Range within the subnet from which addresses are allocated.
    pub range: Option<Ipv4Net>,
    /// Addresses excluded from allocation.
    pub reserved: Vec<Ipv4Addr>,
    pub subnet6: Option<Ipv6Net>,
    /// Whether external connectivity is disabled.
    pub is_internal: bool,
    /// Whether the host can reach containers directly at their addresses.
    pub is_reachable: bool,
    /// Original Docker API create request, returned unchanged on inspect.
    pub request: Value,
}

/// Options for creating a network.
#[derive(Debug, Clone, Default)]
pub struct NetworkOptions {
    pub name: String,
    pub subnet: Option<Ipv4Net>,
    pub gateway: Option<Ipv4Addr>,
    pub range: Option<Ipv4Net>,
    pub reserved: Vec<Ipv4Addr>,
    /// Whether IPv6 is enabled, even if no IPv6 subnet is specified.
    pub has_ipv6: bool,
    pub subnet6: Option<Ipv6Net>,
    pub is_internal: bool,
    pub request: Value,
}

impl Network {
    /// Returns the network's ID in the data plane.
    pub fn data_plane_id(&self) -> String {
        format!("{NODE_LOCAL_PREFIX}{}", self.id)
    }

    /// Returns whether this is the `bridge` network.
    pub fn is_default(&self) -> bool {
        self.name == DEFAULT_NETWORK_NAME
    }

    /// Returns the addresses that have external connectivity but cannot communicate with any container on the network.
    /// Only the default network has such a range, which is the upper half of its subnet.
    pub fn isolated_range(&self) -> Option<Ipv4Net> {
        let upper_half = self.subnet.subnets(self.subnet.prefix_len() + 1).ok()?.last();
        upper_half.filter(|_| self.is_default())
    }

    /// Returns the addresses for dynamic allocation, either inside or outside the isolated range.
    pub(crate) fn pool(&self, isolated: bool) -> impl Iterator<Item = Ipv4Addr> {
        let isolated_range = self.isolated_range();
        let range = if isolated { isolated_range } else { self.range.or(Some(self.subnet)) };
        range.into_iter().flat_map(|range| range.hosts()).filter(move |address| {
            self.is_assignable(*address)
                && isolated_range.is_some_and(|range| range.contains(address)) == isolated
        })
    }

    fn is_assignable(&self, address: Ipv4Addr) -> bool {
        ![self.gateway, self.subnet.network(), self.subnet.broadcast()].contains(&address)
            && !self.reserved.contains(&address)
    }

    /// Validates that `address` can be assigned to a container on this network.
    pub fn validate_static_address(&self, address: Ipv4Addr) -> Result<()> {
        if !self.subnet.contains(&address) {
            let message =
                format!("no configured subnet or ip range contain the IP address {address}");
            return Err(SandboxError::Invalid(message));
        }
        if let Some(range) = self.isolated_range().filter(|range| range.contains(&address)) {
            let name = &self.name;
            return Err(SandboxError::Invalid(format!(
                "invalid address {address}: range {range} of network {name} is reserved for tasks"
            )));
        }
        if self.is_assignable(address) { Ok(()) } else { Err(SandboxError::AddressInUse) }
    }

    /// Returns the IPv6 subnet and its gateway, if IPv6 is enabled.
    pub fn ipv6(&self) -> Option<Ipv6Subnet> {
        let subnet = self.subnet6?;
        Some(Ipv6Subnet { subnet, gateway: subnet.hosts().next()? })
    }

    /// Returns the data plane configuration for this network.
    pub(crate) fn table(&self) -> NetworkTable {
        NetworkTable {
            id: self.data_plane_id(),
            name: self.name.clone(),
            vni: 0,
            subnet: self.subnet,
            extra_subnets: Vec::new(),
            ipv6: self.ipv6(),
            gateway: self.gateway,
            node_address: self.gateway,
            mtu: None,
            internal: self.is_internal,
            host_reachable: self.is_reachable,
            isolated_range: self.isolated_range(),
            ingress: false,
            encrypted: false,
            peers: Vec::new(),
            endpoints: Vec::new(),
            vips: Vec::new(),
        }
    }
}

/// Returns the ID of the default network.
pub fn default_network_id() -> String {
    format!("{:0<64}", hex::encode(DEFAULT_NETWORK_NAME))
}
