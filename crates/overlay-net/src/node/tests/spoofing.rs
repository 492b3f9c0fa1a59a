//! Tests for frames spoofed into an unencrypted network by external machines, containers and host
//! processes.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::time::{Duration, Instant};

use super::harness::*;
use crate::kernel::netns::NetNs;
use crate::node::{NodeNet, PeerClaim, VXLAN_PORT};
use crate::probe::spoof;

const PORT: u16 = 7777;
/// Maximum delivery time of an accepted frame.
const DELIVERY_TIMEOUT: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a spoofed frame to container 10.0.1.20 on host 1 that appears to originate from host 0.
pub(super) async fn send_spoofed(from: &NetNs, destination: Ipv4Addr) {
    let source = SocketAddrV4::new(node_address(1, 0), PORT);
    let node = SocketAddrV4::new(node_address(1, 1), PORT);
    let mut frame = spoof::frame(4097, source, node, b"forged");
    // The frame is addressed to the node and the inner packet to one of its containers.
    let destination_offset = 8 + 14 + 16;
    frame[destination_offset..destination_offset + 4].copy_from_slice(&address(1, 20).octets());
    let ip_header = 8 + 14;
    frame[ip_header + 10..ip_header + 12].fill(0);
    let checksum = swarm_wireguard::checksum(&frame[ip_header..ip_header + 20]);
    frame[ip_header + 10..ip_header + 12].copy_from_slice(&checksum);
    let send = move || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        socket.set_broadcast(true).unwrap();
        // A send error is equivalent to a dropped frame.
        drop(socket.send_to(&frame, (destination, VXLAN_PORT)));
    };
    from.run(send).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn unencrypted_network_accepts_frames_only_from_nodes() {
    let cluster = TestCluster::new(2).await;
    cluster.apply(1, &[(1, 20)], |_| {}).await;
    cluster.apply(2, &[(0, 30), (1, 31)], |_| {}).await;
    let container = cluster.create_container(1, 1, 20, vec![]).await;
    let listen = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).unwrap();
    let listener = container.run(listen).await.unwrap();
    listener.set_read_timeout(Some(DELIVERY_TIMEOUT)).unwrap();
    let is_delivered = || listener.recv(&mut [0; 64]).is_ok();
    let remote_container = cluster.create_container(0, 2, 30, vec![]).await;
    let local_container = cluster.create_container(1, 2, 31, vec![]).await;
    let secondary_address = Ipv4Addr::new(192, 0, 2, 77);
    let links = crate::netlink::link::Links::open(&cluster.hosts[1].ns).await.unwrap();
    links.add_address("eth0", secondary_address.into(), 24).await.unwrap();
    for (sender, from) in [
        ("non-cluster machine", &cluster.client),
        ("container on another network", &remote_container),
        ("container on the same host", &local_container),
        ("host process on a node", &cluster.hosts[0].ns),
    ] {
        for destination in [
            underlay_address(1),
            secondary_address,
            Ipv4Addr::new(192, 0, 2, 255),
            Ipv4Addr::BROADCAST,
        ] {
            send_spoofed(from, destination).await;
            assert!(
                !is_delivered(),
                "frame from {sender} to {destination} should be dropped: {}",
                dump_ruleset(&cluster.hosts[1].ns).await
            );
        }
    }
    // The same frame is accepted from a cluster node.
    cluster.set_nodes(&[underlay_address(99)]).await;
    let start = Instant::now();
    loop {
        send_spoofed(&cluster.client, underlay_address(1)).await;
        if is_delivered() {
            break;
        }
        assert!(start.elapsed() < TIMEOUT, "frame from a node should be accepted");
    }
    // The route to the node's address uses another link, so the frame fails the reverse path check.
    for command in [
        "ip link add detour type veth peer name other-end",
        "ip link set detour up",
        "ip link set other-end up",
        "ip route add 192.0.2.100/32 dev detour",
    ] {
        run_command(&cluster.hosts[1].ns, command).await;
    }
    send_spoofed(&cluster.client, underlay_address(1)).await;
    assert!(!is_delivered(), "frame from the wrong link should be dropped");
    run_command(&cluster.hosts[1].ns, "ip link delete detour").await;
    cluster.set_nodes(&[]).await;
    send_spoofed(&cluster.client, underlay_address(1)).await;
    assert!(!is_delivered(), "frame from a removed node should be dropped");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn containers_cannot_reach_wireguard_port() {
    let cluster = TestCluster::new(2).await;
    cluster.apply(1, &[(0, 10)], |_| {}).await;
    let container = cluster.create_container(0, 1, 10, vec![]).await;
    let port = cluster.hosts[0].net.data_path_port(true);
    for (number, host) in cluster.hosts.iter().enumerate() {
        for (port, is_open) in [(port + 1, true), (port, false)] {
            let bind = move || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap();
            let listener = host.ns.run(bind).await.unwrap();
            let timeout = if is_open { TIMEOUT } else { DELIVERY_TIMEOUT };
            listener.set_read_timeout(Some(timeout)).unwrap();
            let send = move || {
                let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
                socket.send_to(b"?", (underlay_address(number), port)).unwrap();
            };
            container.run(send).await.unwrap();
            assert_eq!(listener.recv(&mut [0; 8]).is_ok(), is_open, "port {port} of host {number}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn node_filter_updates_despite_write_failures() {
    let cluster = TestCluster::new(2).await;
    cluster.apply(1, &[(1, 20)], |_| {}).await;
    let container = cluster.create_container(1, 1, 20, vec![]).await;
    let listen = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).unwrap();
    let listener = container.run(listen).await.unwrap();
    listener.set_read_timeout(Some(DELIVERY_TIMEOUT)).unwrap();
    let is_accepted = async || {
        send_spoofed(&cluster.client, underlay_address(1)).await;
        listener.recv(&mut [0; 64]).is_ok()
    };
    let state_dir = cluster.hosts[1].config.run_dir.join("net/state");
    let record = state_dir.join("nodes-addresses.json");
    let blocker = state_dir.join("nodes-addresses.json.part");
    let before = std::fs::read(&record).unwrap();
    std::fs::create_dir(&blocker).unwrap();
    cluster.set_nodes(&[underlay_address(99)]).await;
    let start = Instant::now();
    while !is_accepted().await {
        assert!(start.elapsed() < TIMEOUT, "frame from a new node should be accepted");
    }
    cluster.set_nodes(&[]).await;
    assert!(!is_accepted().await, "frame from a removed node should be dropped");
    cluster.set_nodes(&[underlay_address(98)]).await;
    assert_eq!(std::fs::read(&record).unwrap(), before);
    std::fs::remove_dir(&blocker).unwrap();
    cluster.hosts[1].net.repair().await;
    let contents = std::fs::read_to_string(&record).unwrap();
    assert!(contents.contains(&underlay_address(98).to_string()), "{contents}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn address_of_a_node_in_another_site_is_not_trusted() {
    let cluster = TestCluster::new(2).await;
    cluster.apply(1, &[(1, 20)], |_| {}).await;
    let container = cluster.create_container(1, 1, 20, vec![]).await;
    let listen = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).unwrap();
    let listener = container.run(listen).await.unwrap();
    listener.set_read_timeout(Some(DELIVERY_TIMEOUT)).unwrap();
    let is_accepted = async || {
        send_spoofed(&cluster.client, underlay_address(1)).await;
        listener.recv(&mut [0; 64]).is_ok()
    };

    // Two nodes have the client's address.
    let host = &cluster.hosts[1];
    let claim = |id: &str| PeerClaim { node_id: id.to_owned(), address: underlay_address(99) };
    host.net.set_peer_claims(vec![claim("near"), claim("far")]).await.unwrap();
    cluster.set_nodes(&[underlay_address(99)]).await;
    assert!(!is_accepted().await, "frame from an unconfirmed address should be dropped");

    host.net.confirm_peer_claim(&claim("near")).await.unwrap();
    let restarted = NodeNet::open(host.config.clone()).await.unwrap();
    assert_eq!(restarted.unconfirmed_peer_claims().await, [claim("far")]);
    let start = Instant::now();
    while !is_accepted().await {
        assert!(start.elapsed() < TIMEOUT, "frame from a confirmed node should be accepted");
    }

    restarted.set_peer_claims(vec![claim("far")]).await.unwrap();
    while listener.recv(&mut [0; 64]).is_ok() {}
    assert!(!is_accepted().await, "a confirmation should end with its node");
}
