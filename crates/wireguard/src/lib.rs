//! Encrypted overlay networks: standard VXLAN inside of standard WireGuard, in a process of its own (`swarmd-wireguard`) that
//! keeps running when the daemon is restarted. The namespace of an encrypted network has a TAP device in place of a VXLAN
//! device, and this process reads and writes its frames.
//!
//! - [`protocol`]: the requests of the daemon and the answers of the process.
//! - [`client`]: the daemon's connection to the process.
//! - [`process`]: the threads that move packets between devices and the UDP socket.
//! - [`frame`]: splits, merges and encapsulates frames; pure.
//! - [`mesh`]: the WireGuard tunnels to the other nodes.
//! - [`network`]: which node has a hardware address, and which source addresses a node may use; pure.
//! - [`key`], [`keyring`]: a node's keys, and how they are rotated; pure.
//!
//! The daemon makes the devices. This crate knows neither netlink nor the cluster.
#![forbid(unsafe_code)]

pub mod cipher;
pub mod client;
mod counters;
pub mod frame;
pub mod key;
pub mod keyring;
pub mod mesh;
pub mod network;
pub mod process;
pub mod protocol;
mod udp;

pub use udp::max_gso_size;

/// Bytes that WireGuard over UDP and IPv4 add to a packet.
pub const WIREGUARD_OVERHEAD: u32 = 20 + 8 + 32;
/// Bytes that VXLAN over IPv4 adds to an inner packet.
pub const VXLAN_OVERHEAD: u32 = 20 + 8 + 8 + 14;

/// The internet checksum (RFC 1071) of a header, in network order.
pub fn checksum(header: &[u8]) -> [u8; 2] {
    frame::checksum::Sum::default().add_bytes(header).finish()
}
