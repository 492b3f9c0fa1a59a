//! Node data plane: network namespaces, links, VXLAN in L3 mode, virtual IPs and published ports.
//! The crate is independent of clusters, services and tasks; callers provide the desired state of
//! each network. It is the only crate that uses netlink.
//!
//! A container's `eth0` is a veth with its peer in the network's namespace on the same node. That
//! namespace forwards packets using /32 routes: to a local container, to another node through the
//! VXLAN device (for encrypted networks, a TAP device served by `swarmd-wireguard`), or to the host
//! namespace through the uplink. Virtual IPs are translated on entry to the network's namespace.
//! Published ports are translated in the host namespace and again in the network's namespace.
//! Replies return through the node that received the request, which preserves the client's source
//! address.
//!
//! Networks cannot conflict with each other or with host networks, even if their subnets overlap:
//! the host namespace only contains the link-local uplink addresses, which are unique per node.
//!
//! - `node`: the entry point, [`NodeNet`]; `table`, `lan`, `link_options`, `port_range`: the input
//!   types.
//! - `network`: a single network on this node; `rules`: nftables rules for networks, the host and
//!   containers.
//! - `policy`: the rules that enforce network policies; [`boot`]: the rules before the daemon starts.
//! - `port_owner`: the owners of the node's ports.
//! - [`floating`]: addresses that move between the nodes of a LAN.
//! - [`gateway_link`]: the path between the containers of two clusters during a migration.
//! - `fast_path`: BPF programs that shorten the way of packets between nodes.
//! - `firewall`: accept rules in the host's firewall.
//! - `tunnel`: the process for encrypted networks; `probe`: connectivity checks between nodes.
//! - `netfilter`, [`netlink`], [`kernel`]: Linux kernel interfaces.
//! - `host_alias`: the address 172.17.0.1, at which containers reach the host.
//! - `id_layout`: the host IDs of container user namespaces.
//! - `record`: state persisted across restarts; `naming`, `uplink`: names and addresses of created
//!   objects.

pub mod boot;
mod change;
mod error;
mod fast_path;
mod firewall;
pub mod floating;
pub mod gateway_link;
mod host_alias;
mod id_layout;
pub mod kernel;
mod lan;
mod link_options;
mod map_diff;
mod naming;
mod netfilter;
pub mod netlink;
mod network;
mod node;
mod policy;
mod port_owner;
mod port_range;
mod probe;
mod probe_retry;
mod record;
mod rules;
mod table;
#[cfg(test)]
mod testbed;
mod tunnel;
mod uplink;

pub use self::kernel::ping::{find_unreachable, find_unreachable_from};
pub use self::kernel::snmp::forwarded_packets;
pub use self::network::underlay::encapsulation;
pub use self::rules::sandbox::SilentPorts;
pub use change::{Change, ObjectKind, summarize_changes};
pub use error::NetError;
pub use fast_path::{Fallback, FastPathCounters, FastPathStatus};
pub use firewall::{ClosedPorts, FirewallBlock, OutputBlock};
pub use id_layout::{HostIds, IdMappings, UsernsConfig};
pub use lan::{IpvlanFlag, IpvlanMode, LanKind, LanOptions, MacvlanMode};
pub use link_options::{
    Egress, InterfaceName, InterfaceOptions, InterfaceSysctl, UplinkOptions, is_valid_link_name,
};
pub use node::{
    DueRepairs, NetConfig, NodeNet, Repair, SandboxConfig, VXLAN_PORT, read_host_routes,
};
pub use node::{EarlierWorkload, FlowMonitor, KeptPort, RemoteParties};
pub use node::{PeerClaim, PortConflict, PortReport, RelayedPort, find_port_holder};
pub use policy::table::{Member, NodeServices, Policies, PolicyTable, PortClients, ServiceTasks};
pub use port_owner::{PortClaim, PortHandover, PortHolder, PortOwner};
pub use port_range::PortRange;
pub use probe::{PathReport, ProbeReport};
pub use swarm_wireguard::key::PublicKey;
pub use swarm_wireguard::keyring::Secret as TunnelSecret;
pub use swarm_wireguard::protocol::{Paths as TunnelPaths, Status as TunnelStatus};
pub use table::{
    ApplyResult, Attachment, Balance, BalancePolicy, HostPort, IngressPort, Ipv6Subnet, LanNetwork,
    MAX_IDLE_SECS, MTU_RANGE, NODE_LOCAL_PREFIX, NetworkTable, Peer, Protocol, RemoteEndpoint,
    Sandbox, Vip,
};
pub use tunnel::{Mesh, MeshPeer, TunnelKey, encrypted_port};
