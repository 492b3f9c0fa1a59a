//! VXLAN over UDP and IPv4 (RFC 7348), forming the packet that WireGuard encrypts. Supports remote checksum offload as
//! implemented by Linux (`remcsumtx` and `remcsumrx` in ip-link(8), based on draft-herbert-vxlan-rco).

use std::net::Ipv4Addr;

use crate::frame::checksum::{PartialChecksum, Sum};
use crate::frame::ethernet::{UDP, macs, read_bytes, read_u16};

/// Length of the headers before the inner frame, in bytes.
pub const HEADER_LEN: usize = IPV4_HEADER_LEN + 8 + 8;
const IPV4_HEADER_LEN: usize = 20;
/// VXLAN flags with only the "VNI present" bit set.
const VNI_PRESENT_FLAGS: [u8; 4] = [0x08, 0, 0, 0];
/// Flag in the second byte that requests remote checksum offload.
const REMOTE_CHECKSUM: u8 = 0x20;
// The byte after the VNI holds the transport header offset divided by two, and a flag for UDP.
const START_MASK: u8 = 0x7f;
const IS_UDP: u8 = 0x80;
// Checksum offsets in the UDP and TCP headers.
const UDP_CHECKSUM_OFFSET: u16 = 6;
const TCP_CHECKSUM_OFFSET: u16 = 16;
const TTL: u8 = 64;
/// Start of the dynamic port range (RFC 6335). Source ports are a flow hash within this range.
const SOURCE_PORT_MIN: u16 = 0xc000;

/// Addresses of two nodes and the VXLAN port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoints {
    pub source: Ipv4Addr,
    pub destination: Ipv4Addr,
    pub port: u16,
}

/// Encapsulation parameters for outgoing frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encapsulation {
    pub endpoints: Endpoints,
    pub vni: u32,
    /// Flow hash.
    pub flow_hash: u16,
    /// Location of the offloaded checksum. Must satisfy [`can_encode`].
    pub partial_checksum: Option<PartialChecksum>,
}

/// A decapsulated frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InnerFrame<'a> {
    pub vni: u32,
    pub frame: &'a [u8],
    pub partial_checksum: Option<PartialChecksum>,
}

/// Returns whether the VXLAN header can encode this checksum location.
pub fn can_encode(PartialChecksum { start, offset }: PartialChecksum) -> bool {
    start.is_multiple_of(2)
        && start / 2 <= u16::from(START_MASK)
        && [UDP_CHECKSUM_OFFSET, TCP_CHECKSUM_OFFSET].contains(&offset)
}

impl Encapsulation {
    /// Writes the headers to the first [`HEADER_LEN`] bytes of `packet`, which are followed by the frame.
    pub fn write(&self, packet: &mut [u8]) {
        let (total_len, udp_len) = (packet.len() as u16, (packet.len() - IPV4_HEADER_LEN) as u16);
        let mut header = [0; HEADER_LEN];
        header[0] = 0x45;
        header[2..4].copy_from_slice(&total_len.to_be_bytes());
        header[8] = TTL;
        header[9] = UDP;
        header[12..16].copy_from_slice(&self.endpoints.source.octets());
        header[16..20].copy_from_slice(&self.endpoints.destination.octets());
        let checksum = Sum::default().add_bytes(&header[..IPV4_HEADER_LEN]).finish();
        header[10..12].copy_from_slice(&checksum);
        header[20..22].copy_from_slice(&(self.flow_hash | SOURCE_PORT_MIN).to_be_bytes());
        header[22..24].copy_from_slice(&self.endpoints.port.to_be_bytes());
        // The UDP checksum is left as 0 (disabled), because WireGuard authenticates the packet.
        header[24..26].copy_from_slice(&udp_len.to_be_bytes());
        header[28..32].copy_from_slice(&VNI_PRESENT_FLAGS);
        header[32..36].copy_from_slice(&(self.vni << 8).to_be_bytes());
        if let Some(PartialChecksum { start, offset }) = self.partial_checksum {
            let protocol = if offset == UDP_CHECKSUM_OFFSET { IS_UDP } else { 0 };
            header[29] = REMOTE_CHECKSUM;
            header[35] = (start / 2) as u8 & START_MASK | protocol;
        }
        packet[..HEADER_LEN].copy_from_slice(&header);
    }
}

/// Decapsulates a packet from `endpoints.source` to `endpoints.target`. Returns `None` for any other packet.
pub fn decapsulate<'a>(endpoints: &Endpoints, packet: &'a [u8]) -> Option<InnerFrame<'a>> {
    let [version, ..] = *packet else { return None };
    let fragment = read_u16(packet, 6) & 0x3fff;
    let is_expected = version == 0x45
        && fragment == 0
        && packet.get(9) == Some(&UDP)
        && read_bytes(packet, 12) == Some(endpoints.source.octets())
        && read_bytes(packet, 16) == Some(endpoints.destination.octets())
        && read_u16(packet, 22) == endpoints.port;
    // The VNI flag must be set. The reserved flags are ignored.
    let [flags, extra_flags] = read_bytes::<2>(packet, 28)?;
    if !is_expected || flags & VNI_PRESENT_FLAGS[0] == 0 {
        return None;
    }
    let [a, b, c, checksum_location] = read_bytes(packet, 32)?;
    let frame = packet.get(HEADER_LEN..)?;
    let partial_checksum = (extra_flags & REMOTE_CHECKSUM != 0).then(|| PartialChecksum {
        start: u16::from(checksum_location & START_MASK) * 2,
        offset: if checksum_location & IS_UDP != 0 {
            UDP_CHECKSUM_OFFSET
        } else {
            TCP_CHECKSUM_OFFSET
        },
    });
    let inner = InnerFrame { vni: u32::from_be_bytes([0, a, b, c]), frame, partial_checksum };
    macs(frame).is_some().then_some(inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints() -> Endpoints {
        let [source, destination] = [1, 2].map(|n| Ipv4Addr::new(192, 0, 2, n));
        Endpoints { source, destination, port: 4789 }
    }

    /// Returns a packet with a 60-byte frame.
    fn packet(partial_checksum: Option<PartialChecksum>) -> Vec<u8> {
        let mut packet = vec![7; HEADER_LEN + 60];
        let endpoints = endpoints();
        Encapsulation { endpoints, vni: 4097, flow_hash: 11, partial_checksum }.write(&mut packet);
        packet
    }

    #[test]
    fn decapsulation_requires_matching_endpoints() {
        let packet = packet(None);
        let inner = InnerFrame { vni: 4097, frame: &[7; 60], partial_checksum: None };
        assert_eq!(decapsulate(&endpoints(), &packet), Some(inner));
        assert!(Sum::default().add_bytes(&packet[..IPV4_HEADER_LEN]).is_valid());
        let other = Endpoints { source: Ipv4Addr::new(192, 0, 2, 3), ..endpoints() };
        assert_eq!(decapsulate(&other, &packet), None);
        assert_eq!(decapsulate(&endpoints(), &packet[..HEADER_LEN + 10]), None);
        assert_eq!(decapsulate(&endpoints(), &[]), None);
    }

    #[test]
    fn checksum_location_matches_linux_encoding() {
        for (start, offset, flags, rco) in [(34, 16, 0x20, 17), (54, 6, 0x20, 0x80 | 27)] {
            let partial_checksum = PartialChecksum { start, offset };
            assert!(can_encode(partial_checksum));
            let packet = packet(Some(partial_checksum));
            assert_eq!((packet[29], packet[35]), (flags, rco));
            let inner = decapsulate(&endpoints(), &packet).unwrap();
            assert_eq!(inner.partial_checksum, Some(partial_checksum));
        }
        for (start, offset) in [(35, 16), (256, 16), (34, 2)] {
            assert!(!can_encode(PartialChecksum { start, offset }));
        }
    }
}
