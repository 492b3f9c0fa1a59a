//! Bounds-checked accessors for Ethernet frame fields.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Ethernet header length in bytes, named as in Linux.
pub const ETH_HLEN: usize = 14;
/// IPv6 header length in bytes.
pub const IPV6_HEADER_LEN: usize = 40;
/// IP protocol number of TCP.
pub const TCP: u8 = 6;
/// IP protocol number of UDP.
pub const UDP: u8 = 17;
/// UDP header length in bytes.
pub const UDP_HEADER_LEN: usize = 8;

const ETHERTYPE_IPV4: [u8; 2] = [0x08, 0x00];
const ETHERTYPE_IPV6: [u8; 2] = [0x86, 0xdd];
const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
/// Minimum IPv4 and TCP header length in bytes.
const MIN_HEADER_LEN: usize = 20;
/// Offset of the sender IP address in an ARP frame.
const ARP_SENDER_OFFSET: usize = ETH_HLEN + 14;

/// A MAC address.
pub type Mac = [u8; 6];

/// Returns the `N` bytes at `offset`, or `None` if they are out of bounds.
pub fn read_bytes<const N: usize>(frame: &[u8], offset: usize) -> Option<[u8; N]> {
    frame.get(offset..offset.checked_add(N)?)?.try_into().ok()
}

/// Reads a big-endian `u16`. Returns 0 if it is out of bounds.
pub fn read_u16(frame: &[u8], offset: usize) -> u16 {
    read_bytes(frame, offset).map_or(0, u16::from_be_bytes)
}

/// Writes `bytes` at `offset`. Has no effect if the range is out of bounds.
pub fn write_bytes(frame: &mut [u8], offset: usize, bytes: &[u8]) {
    if let Some(target) = frame.get_mut(offset..offset + bytes.len()) {
        target.copy_from_slice(bytes);
    }
}

/// Returns the destination and source MAC addresses.
pub fn macs(frame: &[u8]) -> Option<(Mac, Mac)> {
    Some((read_bytes(frame, 0)?, read_bytes(frame, 6)?))
}

/// Returns the source and destination IP addresses, or `None` if the frame does not contain an IP packet.
pub fn ip_addresses(frame: &[u8]) -> Option<(IpAddr, IpAddr)> {
    match read_bytes(frame, 12)? {
        ETHERTYPE_IPV4 => {
            let address_at =
                |address_at| read_bytes::<4>(frame, address_at).map(Ipv4Addr::from).map(IpAddr::V4);
            Some((address_at(ETH_HLEN + 12)?, address_at(ETH_HLEN + 16)?))
        }
        ETHERTYPE_IPV6 => {
            let address_at = |address_at| {
                read_bytes::<16>(frame, address_at).map(Ipv6Addr::from).map(IpAddr::V6)
            };
            Some((address_at(ETH_HLEN + 8)?, address_at(ETH_HLEN + 24)?))
        }
        _ => None,
    }
}

/// Returns the sender's claimed IP address: the packet source, or the sender address of an ARP message.
pub fn source_ip(frame: &[u8]) -> Option<IpAddr> {
    match read_bytes(frame, 12)? {
        ETHERTYPE_ARP => {
            read_bytes::<4>(frame, ARP_SENDER_OFFSET).map(Ipv4Addr::from).map(IpAddr::V4)
        }
        _ => ip_addresses(frame).map(|(source, _)| source),
    }
}

/// Offsets of a TCP segment within a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// Whether the packet is IPv6.
    pub is_ipv6: bool,
    /// Offset of the TCP header.
    pub tcp_start: usize,
    /// Offset of the payload.
    pub payload_start: usize,
    /// End offset of the payload. Short frames have padding after it.
    pub end: usize,
}

impl Segment {
    /// Parses a TCP frame. Returns `None` for other protocols, fragments, and packets with IPv4 options or IPv6
    /// extension headers.
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let (is_ipv6, tcp_start, end) = match read_bytes(frame, 12)? {
            ETHERTYPE_IPV4 => {
                let [version_and_ihl, _, length @ .., _, _, a, b, _, protocol] =
                    read_bytes::<10>(frame, ETH_HLEN)?;
                let fragment = u16::from_be_bytes([a, b]) & 0x3fff;
                if version_and_ihl != 0x45 || fragment != 0 || protocol != TCP {
                    return None;
                }
                let length = usize::from(u16::from_be_bytes(length));
                (false, ETH_HLEN + MIN_HEADER_LEN, ETH_HLEN + length)
            }
            ETHERTYPE_IPV6 => {
                let [length @ .., next_header] = read_bytes::<3>(frame, ETH_HLEN + 4)?;
                if next_header != TCP {
                    return None;
                }
                let length = usize::from(u16::from_be_bytes(length));
                (true, ETH_HLEN + IPV6_HEADER_LEN, ETH_HLEN + IPV6_HEADER_LEN + length)
            }
            _ => return None,
        };
        let [offset] = read_bytes::<1>(frame, tcp_start + 12)?;
        let header_len = usize::from(offset >> 4) * 4;
        let payload_start = tcp_start + header_len;
        (header_len >= MIN_HEADER_LEN && payload_start <= end && end <= frame.len())
            .then_some(Self { is_ipv6, tcp_start, payload_start, end })
    }
}
