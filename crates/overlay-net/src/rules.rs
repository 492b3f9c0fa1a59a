//! What the nftables rules of each kind of namespace are: pure functions of what is published, attached and connected there.
//!
//! - [`host`]: the host's namespace.
//! - [`network`]: the namespace of one network.
//! - [`sandbox`]: the namespace of one container.

pub(crate) mod host;
pub(crate) mod network;
pub(crate) mod sandbox;

use std::net::Ipv4Addr;

use crate::netfilter::batch::{DataType, INET_PROTO, INET_SERVICE, IPV4_ADDR};
use crate::table::Protocol;

const PROTOCOL_PORT: DataType = INET_PROTO.concat(INET_SERVICE);
const ADDRESS_PORT: DataType = IPV4_ADDR.concat(INET_SERVICE);

/// The key of a map by [`PROTOCOL_PORT`]: each value is padded to a multiple of four bytes.
fn protocol_port(protocol: Protocol, port: u16) -> [u8; 8] {
    let [high, low] = port.to_be_bytes();
    [protocol.number(), 0, 0, 0, high, low, 0, 0]
}

/// A value of the type [`ADDRESS_PORT`].
fn address_port(address: Ipv4Addr, port: u16) -> Vec<u8> {
    let mut bytes = address.octets().to_vec();
    bytes.extend(port.to_be_bytes());
    bytes.extend([0; 2]);
    bytes
}
