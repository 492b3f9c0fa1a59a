//! The messages with which two nodes test a route. They travel inside the tunnel, so only the
//! holder of the peer's key can answer.

use crate::frame::ethernet::{read_bytes, write_bytes};
use crate::frame::layout::ipv4;

/// IP protocol number for private use (RFC 3692). WireGuard carries only IP packets.
const PROTOCOL: u8 = 253;
// Offsets in the packet.
const KIND: usize = ipv4::HEADER_LEN;
const ID: usize = KIND + 1;
/// Length of a message in bytes.
pub const LEN: usize = ID + 4;

const PING: u8 = 1;
const PONG: u8 = 2;

/// A probe, or the answer that repeats its ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    Ping(u32),
    Pong(u32),
}

impl Probe {
    /// Returns `None` if the decrypted `packet` is not a probe.
    pub fn parse(packet: &[u8]) -> Option<Self> {
        if packet.len() != LEN || packet[ipv4::PROTOCOL] != PROTOCOL {
            return None;
        }

        let id = u32::from_be_bytes(read_bytes(packet, ID)?);
        match packet[KIND] {
            PING => Some(Self::Ping(id)),
            PONG => Some(Self::Pong(id)),
            _ => None,
        }
    }

    pub fn to_bytes(self) -> [u8; LEN] {
        let (kind, id) = match self {
            Self::Ping(id) => (PING, id),
            Self::Pong(id) => (PONG, id),
        };

        let mut packet = [0; LEN];
        packet[0] = ipv4::VERSION_AND_LENGTH;
        write_bytes(&mut packet, ipv4::TOTAL_LENGTH, &(LEN as u16).to_be_bytes());
        packet[ipv4::PROTOCOL] = PROTOCOL;
        packet[KIND] = kind;
        write_bytes(&mut packet, ID, &id.to_be_bytes());
        packet
    }
}
