//! What callers hand in and get back: tables of addresses, attachments, ports. Plain values, with the checks that need no kernel.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::error::{NetError, Result};

/// Largest VXLAN network identifier.
const MAX_VNI: u32 = (1 << 24) - 1;

/// Most addresses that the ingress network may have: connection tracking zones have 16 bits, and each node has one by its
/// address.
const MAX_INGRESS_ADDRESSES: u64 = 1 << 16;

/// Smallest and largest MTU of a network.
const MTU_RANGE: RangeInclusive<u32> = 576..=65_485;

/// The longest prefix of an IPv6 subnet: IPv4 addresses fit into what is left.
const MAX_IPV6_PREFIX_LEN: u8 = 96;

/// Longest id that may name a file under the run directory.
const MAX_ID_LEN: usize = 128;

/// Ids of networks and sandboxes that begin so belong to the node itself, whatever cluster it is in.
pub const NODE_PREFIX: &str = "node-";

/// Everything that one node must know of one network. It is applied as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkTable {
    /// Id of the network: 1 to 128 letters, digits, `-`, `_`, `.`.
    pub id: String,
    /// Name, for messages only.
    pub name: String,
    /// VXLAN network identifier, 1 to 2^24-1; 0 makes a network of this node only.
    pub vni: u32,
    /// The first subnet, which has the gateway.
    pub subnet: Ipv4Net,
    /// Subnets that the network was given when the first one was full.
    pub extra_subnets: Vec<Ipv4Net>,
    /// The IPv6 subnet, when the network has one.
    pub ipv6: Option<Ipv6Subnet>,
    /// Gateway of every container, the same on all nodes.
    pub gateway: Ipv4Addr,
    /// This node's own address in the network, the source of hairpin and ingress connections. It is different on every node; a
    /// network of one node may use the gateway.
    pub node_address: Ipv4Addr,
    /// Largest packet of a container in bytes. When absent, it is what the underlay carries.
    pub mtu: Option<u32>,
    /// Containers reach nothing outside the network.
    pub internal: bool,
    /// The host reaches containers at their own addresses. Nothing else that it reaches may have the same.
    pub reachable: bool,
    /// The network that carries published ports. There is at most one. Containers on it have their default route through it, so
    /// that replies leave where requests came in.
    pub ingress: bool,
    /// Whether packets to other nodes are encrypted.
    pub encrypted: bool,
    /// The other nodes of the network.
    pub peers: Vec<Peer>,
    /// Containers on the other nodes. The connections of one that is not listed any more are ended.
    pub endpoints: Vec<RemoteEndpoint>,
    /// The virtual addresses of services.
    pub vips: Vec<Vip>,
}

/// The IPv6 subnet of a network. Everything that has an IPv4 address has an IPv6 one that follows from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Subnet {
    /// The subnet, at most /96.
    pub subnet: Ipv6Net,
    /// Gateway of every container, the same on all nodes.
    pub gateway: Ipv6Addr,
}

/// Another node of a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Id of the node, which it cannot choose itself.
    pub id: String,
    /// Data-path address of the node.
    pub underlay: IpAddr,
    /// The node's own address in the network, which the cluster gave it and no other node.
    pub node_address: Ipv4Addr,
    /// MTU of the node's own link, where that is known.
    pub mtu: Option<u32>,
}

/// A container on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteEndpoint {
    /// Its address in the network.
    pub address: Ipv4Addr,
    /// Its node's own address in the network; the node must be among the peers.
    pub node_address: Ipv4Addr,
}

/// A virtual address and the containers that answer it. A backend that is left out while its endpoint is still listed is
/// draining: new connections go elsewhere, established ones stay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vip {
    /// The virtual address.
    pub address: Ipv4Addr,
    /// Containers that take new connections. When empty, connections are refused at once.
    pub backends: Vec<Ipv4Addr>,
    /// How connections are distributed over the backends.
    pub balance: Balance,
}

/// How connections are distributed over the backends of a virtual address, and how long silent ones last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Balance {
    /// How the backend of a new connection is chosen.
    pub policy: Policy,
    /// Seconds after which a silent TCP connection is reset with its next packet; [`IDLE_MAX`] when absent.
    pub idle: Option<u32>,
}

/// Longest time in seconds that a silent TCP connection may be kept, which is also the kernel's default.
pub const IDLE_MAX: u32 = 5 * 24 * 3600;

/// Which backend gets a new connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// Each backend in turn.
    #[default]
    RoundRobin,
    /// Any backend, all with the same probability.
    Random,
    /// The same backend for all connections of one client, as long as the backends do not change.
    SourceHash,
}

/// What applying a table has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyResult {
    /// Kernel objects that were created, replaced or deleted.
    pub changes: usize,
    /// Largest packet of a container in bytes.
    pub mtu: u32,
}

/// One network of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// A network applied before on this node.
    pub network_id: String,
    /// The container's address in its subnet.
    pub address: IpAddr,
    /// The hardware address of its link. Without one, it follows from the address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<[u8; 6]>,
    /// More addresses, by which this node and its other containers reach the container too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra: Vec<IpAddr>,
}

impl Attachment {
    /// With one address.
    pub fn new(network_id: impl Into<String>, address: impl Into<IpAddr>) -> Self {
        let (network_id, address) = (network_id.into(), address.into());
        Self { network_id, address, mac: None, extra: Vec::new() }
    }
}

/// A network of the hosts' own that containers join through a link of this host (macvlan).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MacvlanNetwork {
    /// The link of this host.
    pub parent: String,
    /// Which others the containers reach.
    pub mode: MacvlanMode,
    /// The network's subnet.
    pub subnet: Ipv4Net,
    /// The default gateway, unless containers are to reach nothing outside.
    pub gateway: Option<Ipv4Addr>,
}

/// Which others the containers on one link of the host reach, as ip-link(8) has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MacvlanMode {
    /// The network and each other.
    #[default]
    Bridge,
    /// Only the network.
    Private,
    /// The network, and each other if its switch sends their packets back.
    Vepa,
}

/// A port of the host that leads to one container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    /// Only on this address of the host; on all of them when absent.
    pub host_ip: Option<IpAddr>,
    /// Port on the host. With 0 the kernel chooses a free one.
    pub published: u16,
    /// Port of the container.
    pub target: u16,
    /// The transport protocol.
    pub protocol: Protocol,
}

/// A port of every node that leads to a service, through the ingress network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IngressPort {
    /// The transport protocol.
    pub protocol: Protocol,
    /// Port on the node.
    pub published: u16,
    /// Port of the containers.
    pub target: u16,
    /// The service's virtual address on the ingress network.
    pub vip: Ipv4Addr,
    /// Only on this address of the node; on all of them when absent.
    #[serde(default)]
    pub host_ip: Option<Ipv4Addr>,
    /// Only containers of this node answer. A node without any refuses connections.
    #[serde(default)]
    pub local: bool,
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
    /// The file that the namespace is pinned to.
    pub netns: PathBuf,
    /// If a user namespace owns it: the first of the 65,536 user ids of the host that the container's ids stand for.
    pub ids: Option<u32>,
    /// The requested host ports, with the port numbers that they really have.
    pub host_ports: Vec<HostPort>,
}

impl Protocol {
    /// The name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }

    /// The number in the IP header.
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
    /// The IPv6 address of whoever has this IPv4 address in the network: the latter is its last 32 bits.
    pub fn derive_address(&self, address: Ipv4Addr) -> Ipv6Addr {
        Ipv6Addr::from_bits(self.subnet.network().to_bits() | u128::from(address.to_bits()))
    }
}

impl NetworkTable {
    /// All IPv4 subnets.
    pub fn subnets(&self) -> impl Iterator<Item = Ipv4Net> {
        std::iter::once(self.subnet).chain(self.extra_subnets.iter().copied())
    }

    /// Refuses tables that cannot be right, naming the value.
    pub(crate) fn validate(&self) -> Result<()> {
        validate_id("network", &self.id)?;
        if self.vni > MAX_VNI {
            return Err(self.invalid(format!("VNI {} is not in 0 to {MAX_VNI}", self.vni)));
        }
        if self.vni == 0 && !self.peers.is_empty() {
            return Err(self.invalid("it has peers but no VNI".to_owned()));
        }
        if self.vni == 0 && self.encrypted {
            return Err(self.invalid("it is encrypted, and on this node only".to_owned()));
        }
        let size: u64 = self.subnets().map(|subnet| 1_u64 << (32 - subnet.prefix_len())).sum();
        if self.ingress && size > MAX_INGRESS_ADDRESSES {
            let reason =
                format!("it has {size} addresses, and {MAX_INGRESS_ADDRESSES} are the most");
            return Err(self.invalid(reason));
        }
        if let Some(mtu) = self.mtu
            && !MTU_RANGE.contains(&mtu)
        {
            let (min, max) = MTU_RANGE.into_inner();
            return Err(self.invalid(format!("MTU {mtu} is not in {min} to {max}")));
        }
        if let Some(ipv6) = self.ipv6
            && (ipv6.subnet.prefix_len() > MAX_IPV6_PREFIX_LEN
                || !ipv6.subnet.contains(&ipv6.gateway))
        {
            let (subnet, gateway) = (ipv6.subnet, ipv6.gateway);
            let reason = format!("IPv6 gateway {gateway} is not in {subnet}, or that is not a /96");
            return Err(self.invalid(reason));
        }
        for (label, address) in [("gateway", self.gateway), ("node address", self.node_address)] {
            self.ensure_in_subnet(label, address)?;
        }
        let mut nodes = BTreeSet::new();
        for peer in &self.peers {
            self.ensure_in_subnet("node address", peer.node_address)?;
            ipv4("data path", peer.underlay)?;
            nodes.insert(peer.node_address);
        }
        for endpoint in &self.endpoints {
            self.ensure_in_subnet("endpoint", endpoint.address)?;
            if !nodes.contains(&endpoint.node_address) {
                let (address, node) = (endpoint.address, endpoint.node_address);
                return Err(self.invalid(format!("endpoint {address} is on {node}, not a peer")));
            }
        }
        for vip in &self.vips {
            self.ensure_in_subnet("virtual address", vip.address)?;
            if let Some(idle) = vip.balance.idle
                && !(1..=IDLE_MAX).contains(&idle)
            {
                let reason = format!("idle timeout {idle} s is not in 1 to {IDLE_MAX}");
                return Err(self.invalid(reason));
            }
        }
        Ok(())
    }

    fn ensure_in_subnet(&self, label: &str, address: Ipv4Addr) -> Result<()> {
        if self.subnets().any(|subnet| subnet.contains(&address)) {
            return Ok(());
        }
        let subnets: Vec<String> = self.subnets().map(|subnet| subnet.to_string()).collect();
        Err(self.invalid(format!("{label} {address} is not in subnet {}", subnets.join(", "))))
    }

    fn invalid(&self, reason: String) -> NetError {
        NetError::Invalid(format!("network {} ({}): {reason}", self.name, self.id))
    }
}

/// Refuses ids that cannot be a file name.
pub(crate) fn validate_id(kind: &str, id: &str) -> Result<()> {
    let is_valid_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let is_well_formed = !id.is_empty() && id.len() <= MAX_ID_LEN && !id.starts_with('.');
    if is_well_formed && id.chars().all(is_valid_char) {
        return Ok(());
    }
    Err(NetError::Invalid(format!(
        "{kind} id {id:?} is not 1 to {MAX_ID_LEN} letters, digits, '-', '_' or '.'"
    )))
}

/// The address if it is an IPv4 one. The error says what it was for.
pub(crate) fn ipv4(label: &str, address: IpAddr) -> Result<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Ok(address),
        IpAddr::V6(address) => Err(NetError::Unsupported(format!("{label} over IPv6 ({address})"))),
    }
}

#[cfg(test)]
mod tests {
    use super::validate_id;
    use crate::testbed::table;

    #[test]
    fn rejects_ids_unsafe_as_file_names() {
        for id in ["", "..", "a/b", ".x", "a\0"] {
            assert!(validate_id("network", id).is_err(), "{id:?}");
        }
        validate_id("network", "n7Xk_2-a.b").unwrap();
    }

    #[test]
    fn rejects_unknown_peer_and_gateway_outside_subnet() {
        let mut no_peers = table();
        no_peers.peers.clear();
        let message = no_peers.validate().unwrap_err().to_string();
        assert!(message.contains("10.0.1.9") && message.contains("10.0.1.3"), "{message}");
        let mut wrong_gateway = table();
        wrong_gateway.gateway = "10.9.0.1".parse().unwrap();
        assert!(wrong_gateway.validate().unwrap_err().to_string().contains("10.0.1.0/24"));
    }
}
