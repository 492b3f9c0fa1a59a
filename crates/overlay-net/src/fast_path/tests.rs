//! Runs the receiving programs in the kernel on generated packets.

use std::net::Ipv4Addr;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::host::{DataPathLink, SHORTCUT_OBJECT};
use super::maps::{Maps, Peer, PeerId};
use crate::kernel::bpf::{Program, REDIRECT};
use crate::naming::node_mac;

/// The verdict that leaves a packet to the kernel.
pub const STANDARD_PATH: i32 = -1;

pub const VNI: u32 = 4097;
pub const LINK: DataPathLink =
    DataPathLink { index: 1, address: Ipv4Addr::new(192, 0, 2, 1), port: 4789 };
pub const PEER_UNDERLAY: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
pub const LOCAL: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);
pub const PEER: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
pub const PEER_CONTAINER: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 9);
/// Length of the Ethernet, IPv4 and UDP headers.
pub const HEADERS_LEN: usize = 42;

/// Returns an Ethernet frame with a UDP datagram. The MAC addresses are zero, which the kernel's
/// test link takes for its own.
pub fn datagram(source: Ipv4Addr, to: Ipv4Addr, port: u16, payload: &[u8]) -> Vec<u8> {
    let udp_len = 8 + payload.len() as u16;
    let mut frame = vec![0; 12];
    frame.extend([0x08, 0x00, 0x45, 0]);
    frame.extend((20 + udp_len).to_be_bytes());
    frame.extend([0, 0, 0, 0, 64, 17, 0, 0]);
    frame.extend([source.octets(), to.octets()].concat());
    frame.extend([port, port, udp_len, 0].map(u16::to_be_bytes).concat());
    frame.extend(payload);
    set_checksum(&mut frame);
    frame
}

fn set_checksum(frame: &mut [u8]) {
    frame[24..26].fill(0);
    let checksum = swarm_wireguard::checksum(&frame[14..34]);
    frame[24..26].copy_from_slice(&checksum);
}

/// Returns a frame from a container on the peer.
pub fn inner_frame(source: Ipv4Addr, payload: &[u8]) -> Vec<u8> {
    let mut frame = datagram(source, Ipv4Addr::new(10, 0, 1, 8), 53, payload);
    frame[..6].copy_from_slice(&node_mac(LOCAL));
    frame[6..12].copy_from_slice(&node_mac(PEER));
    frame
}

pub fn vxlan(vni: u32, frame: &[u8]) -> Vec<u8> {
    [&[8, 0, 0, 0], &(vni << 8).to_be_bytes(), frame].concat()
}

pub fn random_bytes(random: &mut StdRng, length: usize) -> Vec<u8> {
    (0..length).map(|_| random.random()).collect()
}

/// Changes a few of the first `span` bytes, and sometimes the length.
pub fn mutate(random: &mut StdRng, frame: &mut Vec<u8>, span: usize) {
    for _ in 0..random.random_range(1..4) {
        frame[random.random_range(0..span)] ^= 1 << random.random_range(0..8);
    }
    // Without this, the checksum would reject most changes of the outer header.
    if random.random() {
        set_checksum(frame);
    }
    if random.random_ratio(1, 8) {
        frame.resize(random.random_range(0..2000), 0);
    }
}

#[test]
#[ignore = "needs root"]
fn decapsulates_only_frames_of_a_peer_and_leaves_the_rest_unchanged() {
    let maps = Maps::new().unwrap();
    let underlay = PEER_UNDERLAY.octets();
    let peer = Peer { lease_end: u64::MAX, underlay, accepts_plaintext: 1, ..Peer::default() };
    maps.peers.add(&PeerId::new(VNI, PEER), &peer).unwrap();
    let program = Program::load(SHORTCUT_OBJECT, "decapsulate", &LINK.symbols(&maps)).unwrap();

    let mut random = StdRng::seed_from_u64(1);
    let (mut accepted, mut passed) = (0, 0);
    for _ in 0..50_000 {
        let length = random.random_range(0..100);
        let inner = inner_frame(PEER_CONTAINER, &random_bytes(&mut random, length));
        let valid = datagram(PEER_UNDERLAY, LINK.address, LINK.port, &vxlan(VNI, &inner));
        let mut frame = valid.clone();
        mutate(&mut random, &mut frame, 2 * HEADERS_LEN + 8);

        let Ok((verdict, output)) = program.run(&frame, 0) else { continue };
        if verdict == STANDARD_PATH {
            assert_eq!(output, frame);
            passed += 1;
            continue;
        }

        assert_eq!((verdict, &output[..]), (REDIRECT, &frame[HEADERS_LEN + 8..]));
        // The length, the protocol, the addresses, the port, the VXLAN header and the sender.
        for field in [12..15, 16..18, 23..24, 26..34, 36..40, 42..50, 58..65] {
            assert_eq!(frame[field.clone()], valid[field], "{frame:02x?}");
        }
        accepted += 1;
    }
    assert!(accepted > 1000 && passed > 1000, "{accepted} accepted, {passed} passed");
}
