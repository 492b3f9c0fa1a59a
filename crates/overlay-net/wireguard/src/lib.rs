//! Encrypted overlay networks using standard VXLAN inside standard WireGuard. Traffic is forwarded
//! by a separate process (`swarmd-wireguard`) that keeps running across daemon restarts. An
//! encrypted network's namespace has a TAP device instead of a VXLAN device, and `swarmd-wireguard`
//! reads and writes the frames of that device.
//!
//! - [`protocol`]: control requests and responses.
//! - [`process`]: threads that forward packets between TAP devices and the UDP sockets.
//! - [`frame`]: frame segmentation, coalescing and encapsulation.
//! - [`mesh`]: WireGuard tunnels to the other nodes, and the routes that they take.
//! - [`relay`]: the format of the datagrams that another node forwards.
//! - [`network`]: MAC address lookup and source address filtering.
//! - [`key`], [`keyring`]: node keys and key rotation.
//!
//! The daemon creates the devices. This crate does not depend on netlink or cluster state.
#![forbid(unsafe_code)]

pub mod cipher;
mod counters;
pub mod frame;
pub mod key;
pub mod keyring;
pub mod mesh;
pub mod network;
pub mod process;
pub mod program;
pub mod protocol;
pub mod relay;
mod udp;

pub use udp::{bind as bind_sockets, max_gso_size};

/// Per-packet overhead of WireGuard over UDP and IPv4, in bytes.
pub const WIREGUARD_OVERHEAD: u32 = 20 + 8 + 32;
/// Additional overhead of WireGuard over IPv6, in bytes.
pub const IPV6_OVERHEAD: u32 = 20;
/// Per-packet overhead of VXLAN over IPv4, in bytes.
pub const VXLAN_OVERHEAD: u32 = 20 + 8 + 8 + 14;

/// Returns the Internet checksum (RFC 1071) of `header` in network byte order.
pub fn checksum(header: &[u8]) -> [u8; 2] {
    frame::checksum::Sum::default().add_bytes(header).finish()
}
