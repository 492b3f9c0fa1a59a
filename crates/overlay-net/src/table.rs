//! Input and output types of the data plane: network tables, attachments and ports, with the
//! validation that needs no kernel access.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::error::{NetError, Result};
use crate::id_layout::IdMappings;
use crate::lan::LanOptions;
use crate::link_options::{InterfaceOptions, UplinkOptions};
use crate::port_owner::PortHandover;

/// Maximum VXLAN network identifier.
const MAX_VNI: u32 = (1 << 24) - 1;

/// Maximum number of addresses in the ingress network. Each node's 16-bit conntrack zone is derived
/// from its address.
const MAX_INGRESS_ADDRESSES: u64 = 1 << 16;

/// Valid MTU range, in bytes. The minimum is the packet size that every IPv4 host must accept, and
/// the maximum is the largest IP packet minus the 50 bytes of VXLAN overhead.
pub const MTU_RANGE: RangeInclusive<u32> = 576..=65_485;

/// Maximum IPv6 prefix length. The host part must be able to hold an IPv4 address.
const MAX_IPV6_PREFIX_LEN: u8 = 96;

/// Maximum length of an ID, which is used as a file name in the run directory.
const MAX_ID_LEN: usize = 128;

/// ID prefix of node-local networks and sandboxes, which are independent of cluster membership.
pub const NODE_LOCAL_PREFIX: &str = "node-";

/// Complete desired state of a network on one node. Applied as a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkTable {
    /// Network ID: 1 to 128 letters, digits, `-`, `_` or `.`.
    pub id: String,
    /// Network name, used only in messages.
    pub name: String,
    /// VXLAN network identifier from 1 to 2^24-1, or 0 for a node-local network.
    pub vni: u32,
    /// Primary subnet, which contains the gateway.
    pub subnet: Ipv4Net,
    /// Subnets that were added after the primary subnet was exhausted.
    pub extra_subnets: Vec<Ipv4Net>,
    /// IPv6 subnet, if enabled.
    pub ipv6: Option<Ipv6Subnet>,
    /// Gateway address for all containers. Identical on all nodes.
    pub gateway: Ipv4Addr,
    /// This node's address in the network, used as the source of hairpin and ingress connections.
    /// Unique per node. A node-local network may use the gateway address.
    pub node_address: Ipv4Addr,
    /// Container MTU in bytes. Derived from the underlay if `None`.
    pub mtu: Option<u32>,
    /// Whether containers are isolated from external networks.
    pub internal: bool,
    /// Whether the host has routes to the container addresses. The subnets must not overlap other
    /// host routes.
    pub host_reachable: bool,
    /// IPv4 addresses of containers that may exchange packets only with the host and external
    /// networks.
    pub isolated_range: Option<Ipv4Net>,
    /// Settings of the link to the host.
    pub uplink: UplinkOptions,
    /// Whether this is the ingress network, which carries published ports. At most one exists.
    /// Attached containers use it as their default route, so that replies return through the entry
    /// node.
    pub ingress: bool,
    /// Whether packets to other nodes are encrypted.
    pub encrypted: bool,
    /// The other nodes in the network.
    pub peers: Vec<Peer>,
    /// Containers on other nodes. Connections to an endpoint are terminated when it is removed from
    /// this list.
    pub endpoints: Vec<RemoteEndpoint>,
    /// Additional IPv6 addresses of the containers in `endpoints`, keyed by their IPv4 address.
    pub static_ipv6: BTreeMap<Ipv4Addr, Ipv6Addr>,
    /// The addresses in `endpoints` that packets do not reach. Connections that they have not
    /// answered yet select a backend again with their next packet.
    pub unreachable: BTreeSet<Ipv4Addr>,
    /// Virtual IPs of services.
    pub vips: Vec<Vip>,
}

/// IPv6 subnet of a network. Each IPv6 address is derived from the corresponding IPv4 address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Subnet {
    /// The subnet, with a prefix length of at most 96.
    pub subnet: Ipv6Net,
    /// Gateway address for all containers. Identical on all nodes.
    pub gateway: Ipv6Addr,
}

/// Another node in a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Node ID. Assigned by the cluster, so a node cannot forge it.
    pub id: String,
    /// Data-path address of the node.
    pub underlay: IpAddr,
    /// The node's unique address in the network, allocated by the cluster.
    pub node_address: Ipv4Addr,
    /// MTU of the node's underlay link, if reported.
    pub mtu: Option<u32>,
}

/// A container on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteEndpoint {
    /// Container address.
    pub address: Ipv4Addr,
    /// Address of the container's node in the network. The node must be listed in the peers.
    pub node_address: Ipv4Addr,
}

/// A virtual IP and its backends. A container that is removed from the backends but is still listed
/// as an endpoint is draining: it receives no new connections, but established ones continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vip {
    /// The virtual IP address.
    pub address: Ipv4Addr,
    /// Containers that accept new connections. If empty, connections are rejected immediately.
    pub backends: Vec<Ipv4Addr>,
    /// Load-balancing settings.
    pub balance: Balance,
}

/// Load-balancing policy and idle timeout of a virtual IP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Balance {
    /// Backend selection policy for new connections.
    pub policy: BalancePolicy,
    /// TCP idle timeout in seconds. An expired connection is reset on its next packet. Defaults to
    /// [`MAX_IDLE_SECS`].
    pub idle_timeout_secs: Option<u32>,
}

/// Maximum TCP idle timeout in seconds, which is also the kernel default.
pub const MAX_IDLE_SECS: u32 = 5 * 24 * 3600;

/// Backend selection policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BalancePolicy {
    /// Selects the backends in rotation.
    #[default]
    RoundRobin,
    /// Selects a backend uniformly at random.
    Random,
    /// Selects the same backend for all connections from a client, as long as the backends do not
    /// change.
    SourceHash,
}

/// Result of applying a network table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyResult {
    /// Number of kernel objects that were created, replaced or deleted.
    pub change_count: usize,
    /// Container MTU in bytes.
    pub mtu: u32,
}

/// A container's attachment to a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// ID of a network that has already been applied on this node, or of the network in `lan`.
    pub network_id: String,
    /// The container's address in the network.
    pub address: IpAddr,
    /// MAC address of the link. Derived from `address` if `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<[u8; 6]>,
    /// Secondary addresses, reachable from this node and its containers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra: Vec<IpAddr>,
    /// Settings of the interface inside the container.
    #[serde(default)]
    pub interface: InterfaceOptions,
    /// Set for a macvlan or ipvlan network, which has no table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lan: Option<LanNetwork>,
    /// Whether the network was added to a task that already existed. The ingress network then leaves
    /// the default route where it is, so that the task's open connections survive.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dynamic: bool,
}

impl Attachment {
    /// Creates an attachment with a single address.
    pub fn new(network_id: impl Into<String>, address: impl Into<IpAddr>) -> Self {
        Self {
            network_id: network_id.into(),
            address: address.into(),
            mac: None,
            extra: Vec::new(),
            interface: InterfaceOptions::default(),
            lan: None,
            dynamic: false,
        }
    }
}

/// The settings of a LAN network that apply to one container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LanNetwork {
    pub options: LanOptions,
    /// The subnet that contains the container's address.
    pub subnet: Ipv4Net,
    pub gateway: Ipv4Addr,
    pub ipv6: Option<Ipv6Subnet>,
    /// Whether the network provides no default route.
    pub internal: bool,
}

impl LanNetwork {
    /// Returns whether the network can carry a container's default route.
    pub fn is_external(&self) -> bool {
        !self.internal && self.options.parent.is_some()
    }
}

/// A host port that forwards to a single container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    /// Host address to bind, or `None` for all IPv4 addresses.
    pub host_ip: Option<IpAddr>,
    /// Host port. If 0, the kernel assigns an ephemeral port.
    pub published: u16,
    /// Container port.
    pub target: u16,
    /// The transport protocol.
    pub protocol: Protocol,
}

/// A routing mesh port, published on every node and forwarded to a service through the ingress
/// network.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IngressPort {
    /// The transport protocol.
    pub protocol: Protocol,
    /// Node port.
    pub published: u16,
    /// Container port.
    pub target: u16,
    /// The service's virtual IP on the ingress network.
    pub vip: Ipv4Addr,
    /// The node addresses to bind, or `None` for all IPv4 addresses. An IPv6 range must have one
    /// address or all.
    pub host_ip: Option<IpNet>,
    /// Whether to forward only to local containers. A node without a local backend rejects
    /// connections.
    pub local: bool,
    /// Service name, used only in messages.
    pub service: String,
    /// The subnets that may connect, or `None` if all may.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<Vec<IpNet>>,
    /// Set while another program publishes the port too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<PortHandover>,
}

/// Transport protocol of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

/// A container's network namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sandbox {
    /// Path that the namespace is pinned to.
    pub netns: PathBuf,
    /// The ID mappings of the container, if a dedicated user namespace owns the sandbox.
    pub id_mappings: Option<IdMappings>,
    /// The requested host ports, with the assigned port numbers filled in.
    pub host_ports: Vec<HostPort>,
}

impl Protocol {
    /// Returns the lowercase protocol name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }

    /// Returns the IP protocol number.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Tcp => libc::IPPROTO_TCP as u8,
            Self::Udp => libc::IPPROTO_UDP as u8,
            Self::Sctp => libc::IPPROTO_SCTP as u8,
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Ipv6Subnet {
    /// Returns the IPv6 address derived from an IPv4 address, which forms its low 32 bits.
    pub fn derive_address(&self, address: Ipv4Addr) -> Ipv6Addr {
        Ipv6Addr::from_bits(self.subnet.network().to_bits() | u128::from(address.to_bits()))
    }
}

impl NetworkTable {
    /// Returns all IPv4 subnets.
    pub fn subnets(&self) -> impl Iterator<Item = Ipv4Net> {
        std::iter::once(self.subnet).chain(self.extra_subnets.iter().copied())
    }

    /// Validates the table. The error identifies the invalid value.
    pub(crate) fn validate(&self) -> Result<()> {
        validate_id("network", &self.id)?;
        self.validate_settings()?;
        self.validate_addresses()
    }

    fn validate_settings(&self) -> Result<()> {
        if self.vni > MAX_VNI {
            let reason = format!("invalid VNI {}: expected 0 to {MAX_VNI}", self.vni);
            return Err(self.invalid_error(reason));
        }
        if self.vni == 0 && !self.peers.is_empty() {
            return Err(self.invalid_error("a network with peers requires a VNI".to_owned()));
        }
        if self.vni == 0 && self.encrypted {
            return Err(self.invalid_error("a node-local network cannot be encrypted".to_owned()));
        }

        let mut size = 0_u64;
        for subnet in self.subnets() {
            let host_bits = subnet.max_prefix_len() - subnet.prefix_len();
            size += 1 << host_bits;
        }
        if self.ingress && size > MAX_INGRESS_ADDRESSES {
            let reason = format!(
                "ingress network has {size} addresses; the maximum is {MAX_INGRESS_ADDRESSES}"
            );
            return Err(self.invalid_error(reason));
        }

        if let Some(mtu) = self.mtu
            && !MTU_RANGE.contains(&mtu)
        {
            let (min, max) = MTU_RANGE.into_inner();
            return Err(self.invalid_error(format!("invalid MTU {mtu}: expected {min} to {max}")));
        }

        if let Some(Ipv6Subnet { subnet, gateway }) = self.ipv6
            && (subnet.prefix_len() > MAX_IPV6_PREFIX_LEN || !subnet.contains(&gateway))
        {
            let reason =
                format!("IPv6 subnet {subnet} must be /96 or larger and contain gateway {gateway}");
            return Err(self.invalid_error(reason));
        }
        Ok(())
    }

    fn validate_addresses(&self) -> Result<()> {
        self.ensure_in_subnet("gateway", self.gateway)?;
        self.ensure_in_subnet("node address", self.node_address)?;

        let mut nodes = BTreeSet::new();
        for peer in &self.peers {
            self.ensure_in_subnet("node address", peer.node_address)?;
            nodes.insert(peer.node_address);
        }

        for &RemoteEndpoint { address, node_address } in &self.endpoints {
            self.ensure_in_subnet("endpoint", address)?;
            if !nodes.contains(&node_address) {
                let reason =
                    format!("endpoint {address} is on node {node_address}, which is not a peer");
                return Err(self.invalid_error(reason));
            }
        }

        for vip in &self.vips {
            self.ensure_in_subnet("virtual address", vip.address)?;
            if let Some(idle) = vip.balance.idle_timeout_secs
                && !(1..=MAX_IDLE_SECS).contains(&idle)
            {
                let reason =
                    format!("invalid idle timeout {idle} s: expected 1 to {MAX_IDLE_SECS}");
                return Err(self.invalid_error(reason));
            }
        }
        Ok(())
    }

    fn ensure_in_subnet(&self, label: &str, address: Ipv4Addr) -> Result<()> {
        if self.subnets().any(|subnet| subnet.contains(&address)) {
            return Ok(());
        }

        let subnets: Vec<String> = self.subnets().map(|subnet| subnet.to_string()).collect();
        let reason = format!("{label} {address} is not in subnet {}", subnets.join(", "));
        Err(self.invalid_error(reason))
    }

    fn invalid_error(&self, reason: String) -> NetError {
        NetError::Invalid(format!("network {} ({}): {reason}", self.name, self.id))
    }
}

/// Rejects IDs that are not safe to use as file names.
pub(crate) fn validate_id(kind: &str, id: &str) -> Result<()> {
    let has_valid_length = (1..=MAX_ID_LEN).contains(&id.len());
    let has_valid_chars =
        id.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    if has_valid_length && has_valid_chars && !id.starts_with('.') {
        return Ok(());
    }

    Err(NetError::Invalid(format!(
        "invalid {kind} ID {id:?}: expected 1 to {MAX_ID_LEN} letters, digits, '-', '_' or '.'"
    )))
}

/// Returns `address` as an IPv4 address, or [`NetError::Unsupported`] with `label` if it is IPv6.
pub(crate) fn require_ipv4(label: &str, address: IpAddr) -> Result<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Ok(address),
        IpAddr::V6(address) => Err(NetError::Unsupported(format!("{label} over IPv6 ({address})"))),
    }
}

#[cfg(test)]
mod tests {
    use super::validate_id;
    use crate::testbed::sample_table;

    #[test]
    fn rejects_ids_unsafe_as_file_names() {
        for id in ["", "..", "a/b", ".x", "a\0"] {
            assert!(validate_id("network", id).is_err(), "{id:?}");
        }
        validate_id("network", "n7Xk_2-a.b").unwrap();
    }

    #[test]
    fn rejects_unknown_peer_and_gateway_outside_subnet() {
        let mut no_peers = sample_table();
        no_peers.peers.clear();
        let message = no_peers.validate().unwrap_err().to_string();
        assert!(message.contains("10.0.1.9") && message.contains("10.0.1.3"), "{message}");
        let mut wrong_gateway = sample_table();
        wrong_gateway.gateway = "10.9.0.1".parse().unwrap();
        assert!(wrong_gateway.validate().unwrap_err().to_string().contains("10.0.1.0/24"));
    }
}
