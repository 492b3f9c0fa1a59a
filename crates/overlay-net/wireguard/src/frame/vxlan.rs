//! VXLAN over UDP and IPv4 (RFC 7348), forming the packet that WireGuard encrypts. Supports remote
//! checksum offload as implemented by Linux (`remcsumtx` and `remcsumrx` in ip-link(8), based on
//! draft-herbert-vxlan-rco).

use std::net::Ipv4Addr;

use crate::frame::checksum::{PartialChecksum, Sum};
use crate::frame::ethernet::{UDP, UDP_HEADER_LEN, macs, read_bytes, read_u16, write_bytes};
use crate::frame::layout::{ipv4, tcp, udp};

/// Length of the headers before the inner frame, in bytes.
pub const HEADER_LEN: usize = VXLAN_START + 8;
// Offsets in the packet. The VXLAN header is a word of flags followed by a word with the VNI.
const UDP_START: usize = ipv4::HEADER_LEN;
const VXLAN_START: usize = UDP_START + UDP_HEADER_LEN;
const VNI_START: usize = VXLAN_START + 4;
/// VXLAN flags with only the "VNI present" bit set.
const VNI_PRESENT_FLAGS: [u8; 4] = [0x08, 0, 0, 0];
/// Flag in the second byte that requests remote checksum offload.
const REMOTE_CHECKSUM: u8 = 0x20;
// The byte after the VNI holds the transport header offset divided by two, and a flag for UDP.
const START_MASK: u8 = 0x7f;
const IS_UDP: u8 = 0x80;
// Checksum offsets in the UDP and TCP headers.
const UDP_CHECKSUM_OFFSET: u16 = udp::CHECKSUM as u16;
const TCP_CHECKSUM_OFFSET: u16 = tcp::CHECKSUM as u16;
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

impl Endpoints {
    /// Returns the endpoints of every packet in a tunnel. The keys identify the two nodes, whose
    /// own addresses may change, be translated, or be IPv6.
    pub fn in_tunnel(port: u16) -> Self {
        let source = Ipv4Addr::new(169, 254, 0, 1);
        let destination = Ipv4Addr::new(169, 254, 0, 2);
        Self { source, destination, port }
    }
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
    /// Writes the headers to the first [`HEADER_LEN`] bytes of `packet`, which are followed by the
    /// frame.
    pub fn write(&self, packet: &mut [u8]) {
        let mut header = [0; HEADER_LEN];

        header[0] = ipv4::VERSION_AND_LENGTH;
        write_bytes(&mut header, ipv4::TOTAL_LENGTH, &(packet.len() as u16).to_be_bytes());
        header[ipv4::TTL] = TTL;
        header[ipv4::PROTOCOL] = UDP;
        write_bytes(&mut header, ipv4::SOURCE, &self.endpoints.source.octets());
        write_bytes(&mut header, ipv4::DESTINATION, &self.endpoints.destination.octets());
        let checksum = Sum::default().add_bytes(&header[..ipv4::HEADER_LEN]).finish();
        write_bytes(&mut header, ipv4::CHECKSUM, &checksum);

        // The UDP checksum is left as 0 (disabled), because WireGuard authenticates the packet.
        let source_port = self.flow_hash | SOURCE_PORT_MIN;
        let destination_port = self.endpoints.port;
        let udp_len = (packet.len() - UDP_START) as u16;
        write_bytes(&mut header, UDP_START, &source_port.to_be_bytes());
        write_bytes(
            &mut header,
            UDP_START + udp::DESTINATION_PORT,
            &destination_port.to_be_bytes(),
        );
        write_bytes(&mut header, UDP_START + udp::LENGTH, &udp_len.to_be_bytes());

        write_bytes(&mut header, VXLAN_START, &VNI_PRESENT_FLAGS);
        write_bytes(&mut header, VNI_START, &(self.vni << 8).to_be_bytes());
        if let Some(partial_checksum) = self.partial_checksum {
            header[VXLAN_START + 1] = REMOTE_CHECKSUM;
            header[VNI_START + 3] = encode_checksum_location(partial_checksum);
        }

        packet[..HEADER_LEN].copy_from_slice(&header);
    }
}

/// Decapsulates a packet from `endpoints.source` to `endpoints.destination`. Returns `None` for any
/// other packet.
pub fn decapsulate<'a>(endpoints: &Endpoints, packet: &'a [u8]) -> Option<InnerFrame<'a>> {
    let (header, frame) = packet.split_first_chunk::<HEADER_LEN>()?;
    let is_expected = header[0] == ipv4::VERSION_AND_LENGTH
        && read_u16(header, ipv4::FRAGMENT) & ipv4::FRAGMENT_MASK == 0
        && header[ipv4::PROTOCOL] == UDP
        && read_bytes(header, ipv4::SOURCE) == Some(endpoints.source.octets())
        && read_bytes(header, ipv4::DESTINATION) == Some(endpoints.destination.octets())
        && read_u16(header, UDP_START + udp::DESTINATION_PORT) == endpoints.port;
    // The reserved flags are ignored.
    let has_vni = header[VXLAN_START] & VNI_PRESENT_FLAGS[0] != 0;
    if !is_expected || !has_vni || macs(frame).is_none() {
        return None;
    }

    let vni = u32::from_be_bytes(read_bytes(header, VNI_START)?) >> 8;
    let has_remote_checksum = header[VXLAN_START + 1] & REMOTE_CHECKSUM != 0;
    let partial_checksum =
        has_remote_checksum.then(|| decode_checksum_location(header[VNI_START + 3]));
    Some(InnerFrame { vni, frame, partial_checksum })
}

fn encode_checksum_location(PartialChecksum { start, offset }: PartialChecksum) -> u8 {
    let protocol = if offset == UDP_CHECKSUM_OFFSET { IS_UDP } else { 0 };
    ((start / 2) as u8 & START_MASK) | protocol
}

fn decode_checksum_location(byte: u8) -> PartialChecksum {
    let offset = if byte & IS_UDP != 0 { UDP_CHECKSUM_OFFSET } else { TCP_CHECKSUM_OFFSET };
    PartialChecksum { start: u16::from(byte & START_MASK) * 2, offset }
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
        assert!(Sum::default().add_bytes(&packet[..ipv4::HEADER_LEN]).is_valid());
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
