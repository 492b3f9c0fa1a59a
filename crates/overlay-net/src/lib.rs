//! The node's data plane: network namespaces, links, VXLAN in L3 mode, virtual addresses, published ports. It knows nothing of
//! clusters, services or tasks: its callers hand it tables of addresses. No other crate uses netlink.
//!
//! A container's `eth0` ends in the namespace of its network on this node. There packets are routed by /32 routes: to a
//! container of this node, through the VXLAN device to another node (for an encrypted network through a TAP device, which
//! `swarmd-wireguard` holds), or through the uplink to the host's namespace. Virtual addresses are rewritten where packets enter
//! the network's namespace, published ports first in the host's namespace and then in the network's. Replies leave by the node
//! that the request came in by, so that containers see clients' real addresses.
//!
//! Networks do not conflict with each other or with the host's, even if they have the same subnet: the host's namespace sees
//! only the link-local addresses of uplinks, which are unique on the node.
//!
//! - `node`: the data plane as a whole, [`NodeNet`]; `table`: what callers hand in.
//! - `network`: one network on this node; `rules`: its nftables rules, and those of the host and of containers.
//! - `tunnel`: the process for encrypted networks; `probe`: whether packets reach the other nodes.
//! - `netfilter`, [`netlink`], [`kernel`]: the interfaces of Linux.
//! - `record`: what survives a restart; `naming`, `uplink`: names and addresses of what is made.

mod change;
mod error;
pub mod kernel;
mod map_diff;
mod naming;
mod netfilter;
pub mod netlink;
mod network;
mod node;
mod probe;
mod record;
mod rules;
mod table;
#[cfg(test)]
mod testbed;
mod tunnel;
mod uplink;

pub use self::kernel::ping::ping_all;
pub use self::network::underlay::encapsulation;
pub use change::{Change, ObjectKind, summary};
pub use error::NetError;
pub use node::{NetConfig, NodeNet, Repair, VXLAN_PORT};
pub use probe::{PathReport, ProbeReport};
pub use swarm_wireguard::key::PublicKey;
pub use swarm_wireguard::keyring::Secret as TunnelSecret;
pub use swarm_wireguard::protocol::Status as TunnelStatus;
pub use table::{
    ApplyResult, Attachment, Balance, HostPort, IDLE_MAX, IngressPort, Ipv6Subnet, MacvlanMode,
    MacvlanNetwork, NODE_PREFIX, NetworkTable, Peer, Policy, Protocol, RemoteEndpoint, Sandbox,
    Vip,
};
pub use tunnel::{Mesh, MeshPeer, TunnelKey, mesh_port};
