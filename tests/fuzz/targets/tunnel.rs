//! Fuzzes the encrypted network data path. Packets from a peer node, an unknown host or a container
//! are either forwarded intact or dropped. The first input byte selects the sender, followed by
//! length-prefixed packets.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::LazyLock;

use swarm_wireguard::frame::coalesce::Coalescer;
use swarm_wireguard::frame::segment::Segmenter;
use swarm_wireguard::frame::virtio_net::{self, Gso, Header};
use swarm_wireguard::frame::vxlan::{self, Encapsulation, Endpoints};
use swarm_wireguard::key::{PrivateKey, SharedKey};
use swarm_wireguard::mesh::{Incoming, Mesh, OVERHEAD};
use swarm_wireguard::network::Network;
use swarm_wireguard::protocol::{self, KeyPair, Member, Peer};

const ENDPOINTS: Endpoints = Endpoints {
    source: Ipv4Addr::new(192, 0, 2, 1),
    destination: Ipv4Addr::new(192, 0, 2, 2),
    port: 4789,
};
const VNI: u32 = 4097;

static NETWORK: LazyLock<Network> = LazyLock::new(|| {
    let member = |n: u8| Member {
        node: format!("node{n}"),
        mac: [2, 0, 0, 0, 0, n],
        addresses: vec![[10, 0, 0, n].into(), [0xfd00, 0, 0, 0, 0, 0, 0, n.into()].into()],
    };
    let gateways = vec![[10, 0, 0, 254].into()];
    let members = vec![member(1), member(2)];
    Network::new(protocol::Network { vni: VNI, gateways, transit: false, members })
});

static MESH: LazyLock<Mesh> = LazyLock::new(|| {
    let local = PrivateKey::new([2; 32]);
    let local_public = local.public();
    let peer = PrivateKey::new([1; 32]).public();
    let shared_key = SharedKey::derive(&[7; 32], &local_public, &peer);
    let key_pairs = vec![KeyPair { local: local_public, peer, shared_key }];

    let port = 51820;
    let endpoints = vec![(ENDPOINTS.source, port).into()];
    let config = protocol::Mesh {
        port,
        address: ENDPOINTS.destination.into(),
        vxlan_port: ENDPOINTS.port,
        keys: vec![local],
        peers: vec![Peer { id: "node1".into(), endpoints, key_pairs }],
    };
    Mesh::default().reconfigured(&config, || 1)
});

/// Checks one input, and panics on a violation.
pub fn check(input: &[u8]) {
    let Some((sender, rest)) = input.split_first() else { return };
    let packets = packets(rest);
    match sender % 3 {
        0 => from_node(&packets),
        1 => {
            for packet in packets {
                from_container(packet);
            }
        }
        _ => {
            for packet in packets {
                from_unknown_host(packet);
            }
        }
    }
}

fn packets(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut packets = Vec::new();
    while let [high, low, rest @ ..] = bytes {
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        let (packet, rest) = rest.split_at(length.min(rest.len()));
        packets.push(packet);
        bytes = rest;
    }
    packets
}

/// Processes decrypted packets from a peer node.
fn from_node(packets: &[&[u8]]) {
    let mut filter = NETWORK.source_filter("node1");
    let mut accepted = 0;
    let mut written = 0;

    // A coalesced frame counts as the frames into which it can be split again.
    let mut write = |header: &Header, parts: &[&[u8]]| {
        let mut frame = parts.concat();
        match header.gso {
            Gso::None => written += 1,
            _ => {
                let segments = Segmenter::new(*header, &mut frame, 0)
                    .expect("coalesced frame should be segmentable");
                assert_eq!(segments.count(), parts.len() - 1);
                written += segments.count();
            }
        }
    };

    let mut coalescer = Coalescer::default();
    for inner in packets.iter().filter_map(|packet| vxlan::decapsulate(&ENDPOINTS, packet)) {
        if filter.allows(inner.frame) {
            coalescer.push((inner.frame, inner.partial_checksum), &mut write);
            accepted += 1;
        }
    }
    coalescer.flush(&mut write);
    assert_eq!(accepted, written, "a frame was lost or duplicated");
}

/// Processes an outgoing packet from the kernel.
fn from_container(packet: &[u8]) {
    let Some((header, frame)) = packet.split_first_chunk::<{ virtio_net::HEADER_LEN }>() else {
        return;
    };
    let Some(header) = Header::parse(header) else { return };
    let mut bytes = [&[0; vxlan::HEADER_LEN], frame].concat();
    let Some(mut segments) = Segmenter::new(header, &mut bytes, vxlan::HEADER_LEN) else { return };

    let max_len = segments.max_len();
    let partial_checksum = segments.partial_checksum();

    let encapsulation =
        Encapsulation { endpoints: ENDPOINTS, vni: VNI, flow_hash: 1, partial_checksum };
    while let Some(segment) = segments.next_segment() {
        encapsulation.write(segment);
        assert!(segment.len() <= vxlan::HEADER_LEN + max_len);
    }
}

/// Processes a datagram from an unauthenticated source.
fn from_unknown_host(datagram: &[u8]) {
    let from = SocketAddr::from((ENDPOINTS.source, 51820));
    MESH.reset_rate_limits();
    if let Incoming::Tunnel(_, tunnel) = MESH.classify(datagram, from) {
        let mut out = vec![0; datagram.len() + OVERHEAD];
        let _ = tunnel.lock().decrypt(from.ip(), datagram, &mut out);
    }
}
