//! Builds a spoofed frame, as an external attacker impersonating a node would send it.

use std::net::SocketAddrV4;

use swarm_wireguard::checksum;

use crate::naming;

const TTL: u8 = 64;
const UDP: u8 = 17;

/// Returns a VXLAN payload (RFC 7348) that contains a UDP datagram from one node address to
/// another.
pub(crate) fn frame(vni: u32, from: SocketAddrV4, to: SocketAddrV4, payload: &[u8]) -> Vec<u8> {
    // VXLAN header: the flag for a valid VNI, and the VNI.
    let mut frame = vec![0x08, 0, 0, 0];
    frame.extend((vni << 8).to_be_bytes());

    frame.extend(ethernet_frame(from, to, payload));
    frame
}

/// Returns an Ethernet frame with a UDP datagram from one node address to another.
pub(crate) fn ethernet_frame(from: SocketAddrV4, to: SocketAddrV4, payload: &[u8]) -> Vec<u8> {
    // Ethernet header with the EtherType of IPv4.
    let mut frame = naming::node_mac(*to.ip()).to_vec();
    frame.extend(naming::node_mac(*from.ip()));
    frame.extend([0x08, 0x00]);

    // IPv4 header (RFC 791): version 4, five words long.
    let udp_len = (8 + payload.len()) as u16;
    let mut header = [0; 20];
    header[0] = 0x45;
    header[2..4].copy_from_slice(&(udp_len + 20).to_be_bytes());
    header[8] = TTL;
    header[9] = UDP;
    header[12..16].copy_from_slice(&from.ip().octets());
    header[16..20].copy_from_slice(&to.ip().octets());
    let checksum = checksum(&header);
    header[10..12].copy_from_slice(&checksum);
    frame.extend(header);

    // UDP header (RFC 768).
    frame.extend(from.port().to_be_bytes());
    frame.extend(to.port().to_be_bytes());
    frame.extend(udp_len.to_be_bytes());
    // The UDP checksum is optional over IPv4.
    frame.extend([0, 0]);
    frame.extend(payload);
    frame
}
