//! Bounds-checked accessors for Ethernet frame fields.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Ethernet header length in bytes.
pub const ETHERNET: usize = 14;
/// IPv6 header length in bytes.
pub const IPV6: usize = 40;
/// IP protocol number of TCP.
pub const TCP: u8 = 6;
/// IP protocol number of UDP.
pub const UDP: u8 = 17;
/// UDP header length in bytes.
pub const UDP_HEADER: usize = 8;

const IPV4_TYPE: [u8; 2] = [0x08, 0x00];
const IPV6_TYPE: [u8; 2] = [0x86, 0xdd];
const ARP_TYPE: [u8; 2] = [0x08, 0x06];
/// Minimum IPv4 and TCP header length in bytes.
const MIN_HEADER_LEN: usize = 20;
/// Offset of the sender IP address in an ARP frame.
const ARP_SENDER_OFFSET: usize = ETHERNET + 14;

/// A MAC address.
pub type Mac = [u8; 6];

/// Returns the `N` bytes at `offset`, or `None` if they are out of bounds.
pub fn field<const N: usize>(frame: &[u8], offset: usize) -> Option<[u8; N]> {
    frame.get(offset..offset.checked_add(N)?)?.try_into().ok()
}

/// Reads a big-endian `u16`. Returns 0 if it is out of bounds.
pub fn read_u16(frame: &[u8], offset: usize) -> u16 {
    field(frame, offset).map_or(0, u16::from_be_bytes)
}

/// Writes `bytes` at `offset`. Has no effect if the range is out of bounds.
pub fn put(frame: &mut [u8], offset: usize, bytes: &[u8]) {
    if let Some(target) = frame.get_mut(offset..offset + bytes.len()) {
        target.copy_from_slice(bytes);
    }
}

/// Returns the destination and source MAC addresses.
pub fn macs(frame: &[u8]) -> Option<(Mac, Mac)> {
    Some((field(frame, 0)?, field(frame, 6)?))
}

/// Returns the source and destination IP addresses, or `None` if the frame does not contain an IP packet.
pub fn addresses(frame: &[u8]) -> Option<(IpAddr, IpAddr)> {
    match field(frame, 12)? {
        IPV4_TYPE => {
            let address_at =
                |address_at| field::<4>(frame, address_at).map(Ipv4Addr::from).map(IpAddr::V4);
            Some((address_at(ETHERNET + 12)?, address_at(ETHERNET + 16)?))
        }
        IPV6_TYPE => {
            let address_at =
                |address_at| field::<16>(frame, address_at).map(Ipv6Addr::from).map(IpAddr::V6);
            Some((address_at(ETHERNET + 8)?, address_at(ETHERNET + 24)?))
        }
        _ => None,
    }
}

/// Returns the sender's claimed IP address: the packet source, or the sender address of an ARP message.
pub fn source_ip(frame: &[u8]) -> Option<IpAddr> {
    match field(frame, 12)? {
        ARP_TYPE => field::<4>(frame, ARP_SENDER_OFFSET).map(Ipv4Addr::from).map(IpAddr::V4),
        _ => addresses(frame).map(|(source, _)| source),
    }
}

/// Offsets of a TCP segment within a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// Whether the packet is IPv6.
    pub v6: bool,
    /// Offset of the TCP header.
    pub transport: usize,
    /// Offset of the payload.
    pub payload: usize,
    /// End offset of the payload. Short frames have padding after it.
    pub end: usize,
}

impl Segment {
    /// Parses a TCP frame. Returns `None` for other protocols, fragments, and packets with IPv4 options or IPv6
    /// extension headers.
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let (v6, transport, end) = match field(frame, 12)? {
            IPV4_TYPE => {
                let [first, _, length @ .., _, _, a, b, _, protocol] =
                    field::<10>(frame, ETHERNET)?;
                let fragment = u16::from_be_bytes([a, b]) & 0x3fff;
                if first != 0x45 || fragment != 0 || protocol != TCP {
                    return None;
                }
                let length = usize::from(u16::from_be_bytes(length));
                (false, ETHERNET + MIN_HEADER_LEN, ETHERNET + length)
            }
            IPV6_TYPE => {
                let [length @ .., next] = field::<3>(frame, ETHERNET + 4)?;
                if next != TCP {
                    return None;
                }
                let length = usize::from(u16::from_be_bytes(length));
                (true, ETHERNET + IPV6, ETHERNET + IPV6 + length)
            }
            _ => return None,
        };
        let [offset] = field::<1>(frame, transport + 12)?;
        let header = usize::from(offset >> 4) * 4;
        let payload = transport + header;
        (header >= MIN_HEADER_LEN && payload <= end && end <= frame.len()).then_some(Self {
            v6,
            transport,
            payload,
            end,
        })
    }
}
