//! Node-local networks: the default network, `bridge`, and the networks created by
//! `docker network create`.
//!
//! Tasks and standalone containers share the default network. As in Docker, it does not resolve
//! container names.

mod bridge;
mod defaults;
mod lan;
mod records;
pub(crate) mod store;
pub(crate) mod subnet;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4AddrRange, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
pub use swarm_overlay_net::Ipv6Subnet;
use swarm_overlay_net::{LanOptions, NODE_LOCAL_PREFIX, NetworkTable, UplinkOptions};

pub use self::bridge::BridgeOptions;
pub use self::defaults::{AddressPool, NetworkDefaults, ParseAddressPoolError};
pub use self::lan::ExtraSubnet;
use crate::error::{Result, SandboxError};

/// Name of the default network.
pub const DEFAULT_NETWORK_NAME: &str = "bridge";
/// Length of the ID prefix in the default name of a network's host interface.
const SHORT_ID_LEN: usize = 12;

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
    /// IPv6 gateway. Set together with `subnet6`.
    pub gateway6: Option<Ipv6Addr>,
    /// Whether external connectivity is disabled.
    pub is_internal: bool,
    /// Whether the host can reach containers directly at their addresses.
    pub is_reachable: bool,
    pub bridge: BridgeOptions,
    /// Set for a macvlan or ipvlan network.
    pub lan: Option<LanOptions>,
    /// Only macvlan and ipvlan networks can have several IPv4 subnets.
    pub extra_subnets: Vec<ExtraSubnet>,
    pub request: NetworkRequest,
}

/// The parts of a Docker API create request that inspect returns unchanged.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkRequest {
    pub labels: BTreeMap<String, String>,
    /// Driver options.
    pub options: BTreeMap<String, String>,
    pub attachable: bool,
    /// Reserved addresses by name.
    pub reserved: BTreeMap<String, String>,
    /// The requested subnets, each with its requested gateway or an empty string.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub subnets: BTreeMap<String, String>,
    /// The requested range of the IPv6 subnet, or an empty string.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub range6: String,
    /// Options for the IPAM driver. Docker's default driver does not interpret them either.
    pub ipam_options: BTreeMap<String, String>,
    /// Name of the configuration that the network was created from, or empty.
    pub config_from: String,
}

/// A config-only network: options from which other networks are created. Containers cannot connect
/// to it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NetworkConfig {
    /// ID of 64 hexadecimal digits.
    pub id: String,
    /// Creation time in nanoseconds since the Unix epoch.
    pub created_at: u64,
    pub options: NetworkOptions,
}

/// Options for creating a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkOptions {
    pub name: String,
    /// Driver name. Empty selects `bridge`.
    pub driver: String,
    pub subnet: Option<Ipv4Net>,
    pub gateway: Option<Ipv4Addr>,
    pub range: Option<Ipv4Net>,
    pub reserved: Vec<Ipv4Addr>,
    pub extra_subnets: Vec<ExtraSubnet>,
    /// Whether IPv6 is enabled, even if no IPv6 subnet is specified.
    pub has_ipv6: bool,
    pub subnet6: Option<Ipv6Net>,
    pub gateway6: Option<Ipv6Addr>,
    pub is_internal: bool,
    pub request: NetworkRequest,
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

    /// Returns the addresses that have external connectivity but cannot communicate with any
    /// container on the network. Only the default network has such a range, which is the upper half
    /// of its subnet.
    pub fn isolated_range(&self) -> Option<Ipv4Net> {
        if !self.is_default() {
            return None;
        }
        self.subnet.subnets(self.subnet.prefix_len() + 1).ok()?.last()
    }

    /// Returns the addresses for dynamic allocation, either inside or outside the isolated range.
    pub(crate) fn pool(&self, isolated: bool) -> impl Iterator<Item = Ipv4Addr> {
        let isolated_range = self.isolated_range();
        let primary_range =
            if isolated { isolated_range } else { Some(self.range.unwrap_or(self.subnet)) };
        let extra_ranges =
            self.extra_subnets.iter().map(|extra| extra.range.unwrap_or(extra.subnet));

        let candidates = primary_range.into_iter().chain(extra_ranges).flat_map(move |range| {
            if isolated {
                range.hosts()
            } else {
                // As in Docker, the first and last addresses of an allocation range are usable.
                Ipv4AddrRange::new(range.network(), range.broadcast())
            }
        });

        candidates.filter(move |address| {
            let is_in_isolated_range = isolated_range.is_some_and(|range| range.contains(address));
            self.is_assignable(*address) && is_in_isolated_range == isolated
        })
    }

    fn is_assignable(&self, address: Ipv4Addr) -> bool {
        let (subnet, gateway) = self.subnet_of(address);
        let mut extra_reserved =
            self.extra_subnets.iter().flat_map(|extra| extra.reserved.values());
        ![gateway, subnet.network(), subnet.broadcast()].contains(&address)
            && !extra_reserved.any(|reserved| *reserved == address)
            && !self.reserved.contains(&address)
    }

    /// Validates that `address` can be assigned to a container on this network.
    pub fn validate_static_address(&self, address: Ipv4Addr) -> Result<()> {
        let (subnet, _) = self.subnet_of(address);
        if !subnet.contains(&address) {
            let message =
                format!("no configured subnet or ip range contain the IP address {address}");
            return Err(SandboxError::Invalid(message));
        }

        if let Some(range) = self.isolated_range()
            && range.contains(&address)
        {
            let name = &self.name;
            return Err(SandboxError::Invalid(format!(
                "invalid address {address}: range {range} of network {name} is reserved for tasks"
            )));
        }

        if self.is_assignable(address) { Ok(()) } else { Err(SandboxError::AddressInUse) }
    }

    /// Returns the IPv6 subnet and its gateway, if IPv6 is enabled.
    pub fn ipv6(&self) -> Option<Ipv6Subnet> {
        Some(Ipv6Subnet { subnet: self.subnet6?, gateway: self.gateway6? })
    }

    /// Returns Docker's name for the host interface. The name `docker0` is left to a Docker Engine
    /// on the same host.
    fn host_interface_name(&self) -> Option<String> {
        if let Some(name) = &self.bridge.name {
            return Some(name.clone());
        }
        if self.is_default() {
            return None;
        }
        let short_id = self.id.get(..SHORT_ID_LEN)?;
        Some(format!("br-{short_id}"))
    }

    /// Returns the data plane configuration for this network.
    pub(crate) fn table(&self) -> NetworkTable {
        let isolated_range =
            if self.bridge.is_isolated { Some(self.subnet) } else { self.isolated_range() };

        NetworkTable {
            id: self.data_plane_id(),
            name: self.name.clone(),
            vni: 0,
            subnet: self.subnet,
            extra_subnets: Vec::new(),
            ipv6: self.ipv6(),
            gateway: self.gateway,
            node_address: self.gateway,
            mtu: self.bridge.mtu,
            internal: self.is_internal,
            host_reachable: self.is_reachable,
            isolated_range,
            uplink: UplinkOptions {
                alt_name: self.host_interface_name(),
                mtu: self.bridge.mtu,
                egress: self.bridge.egress,
            },
            ingress: false,
            encrypted: false,
            peers: Vec::new(),
            static_ipv6: Default::default(),
            unreachable: Default::default(),
            endpoints: Vec::new(),
            vips: Vec::new(),
        }
    }
}

/// Returns the ID of the default network.
pub fn default_network_id() -> String {
    predefined_network_id(DEFAULT_NETWORK_NAME)
}

/// Returns the fixed ID of a predefined network: the bytes of its name, padded to 64 hexadecimal
/// digits.
pub fn predefined_network_id(name: &str) -> String {
    format!("{:0<64}", hex::encode(name))
}
