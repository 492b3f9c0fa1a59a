//! Routing mesh tests. Containers must observe the real client address regardless of the entry
//! node.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn, sockopt};
use nix::sys::time::TimeVal;

use super::harness::*;
use crate::kernel::netns::NetNs;
use crate::netlink::link::{Links, Selector};
use crate::table::{IngressPort, NetworkTable, Protocol};

fn with_ingress_backends(backends: &'static [u8]) -> impl Fn(&mut NetworkTable) {
    move |table| {
        table.ingress = true;
        table.vips = vec![vip(9, 5, backends)];
    }
}

fn tcp_and_udp_ports() -> Vec<IngressPort> {
    vec![ingress_port(Protocol::Tcp, 8080, 80), ingress_port(Protocol::Udp, 5353, 53)]
}

async fn publish(cluster: &TestCluster, ports: &[IngressPort]) {
    for host in &cluster.hosts {
        host.net.set_ingress(ports.to_vec()).await.unwrap();
    }
}

/// Connects from a fixed local address, which may be shared with other connections.
fn connect_from(from: (Ipv4Addr, u16), to: (Ipv4Addr, u16)) -> std::io::Result<TcpStream> {
    let (kind, none) = (SockType::Stream, SockFlag::empty());
    let fd = socket::socket(AddressFamily::Inet, kind, none, None)?;
    socket::setsockopt(&fd, sockopt::ReuseAddr, &true)?;
    socket::setsockopt(&fd, sockopt::SendTimeout, &TimeVal::new(3, 0))?;
    let address = |(ip, port)| SockaddrIn::from(SocketAddrV4::new(ip, port));
    socket::bind(fd.as_raw_fd(), &address(from))?;
    socket::connect(fd.as_raw_fd(), &address(to))?;
    let stream = TcpStream::from(fd);
    stream.set_read_timeout(Some(Duration::from_secs(3)))?;
    Ok(stream)
}

/// Unlike those of a virtual IP, these flows are in a conntrack zone.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn unanswered_flow_of_a_published_port_leaves_an_unreachable_backend() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(1, 11), (1, 12)];
    cluster.apply(9, &endpoints, with_ingress_backends(&[11])).await;
    publish(&cluster, &tcp_and_udp_ports()).await;

    let first = cluster.create_container(1, 9, 11, vec![]).await;
    let _silent =
        first.run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 53))).await.unwrap().unwrap();
    let second = cluster.create_container(1, 9, 12, vec![]).await;
    serve_udp(&second, 53, "12").await;

    let socket = connect_udp(&cluster.client, (underlay_address(0), 5353)).await;
    udp_round_trip(&socket).expect_err("the first backend should not respond");

    let mut table = cluster.table(9, 0, &endpoints);
    with_ingress_backends(&[12])(&mut table);
    table.unreachable = BTreeSet::from([address(9, 11)]);
    cluster.hosts[0].net.apply(table).await.unwrap();

    assert!(udp_round_trip(&socket).unwrap().starts_with("12 "));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn same_client_port_via_two_nodes_stays_distinct() {
    let cluster = TestCluster::new(3).await;
    cluster.apply(9, &[(2, 12)], with_ingress_backends(&[12])).await;
    publish(&cluster, &tcp_and_udp_ports()).await;
    let ns = cluster.create_container(2, 9, 12, vec![]).await;
    serve_echo(&ns, 80).await;
    serve_udp(&ns, 53, "dns").await;
    let streams = cluster.client.run(|| {
        [0, 1, 2].map(|host_index| {
            let from = (Ipv4Addr::UNSPECIFIED, 40_000);
            let mut stream = connect_from(from, (underlay_address(host_index), 8080)).unwrap();
            echo_byte(&mut stream).unwrap();
            stream
        })
    });
    for mut stream in streams.await.unwrap() {
        echo_byte(&mut stream).unwrap();
    }
    let responses = cluster.client.run(|| {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 40_001)).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
        [0, 1, 2].map(|host_index| {
            socket.send_to(b"?", (underlay_address(host_index), 5353)).unwrap();
            let mut buffer = [0; 64];
            let (length, from) = socket.recv_from(&mut buffer).unwrap();
            assert_eq!(from, SocketAddr::from((underlay_address(host_index), 5353)));
            String::from_utf8_lossy(&buffer[..length]).into_owned()
        })
    });
    assert_eq!(responses.await.unwrap(), ["dns 192.0.2.100"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn replies_reach_client_with_overlapping_address() {
    let cluster = TestCluster::new(2).await;
    cluster.apply(1, &[(1, 12)], |_| {}).await;
    cluster.apply(9, &[(1, 12)], with_ingress_backends(&[12])).await;
    publish(&cluster, &tcp_and_udp_ports()).await;
    let ns = cluster.create_container_on(1, &[1, 9], 12, vec![]).await;
    serve_tcp(&ns, 80, "web").await;
    serve_udp(&ns, 53, "dns").await;
    let links = Links::open(&cluster.client).await.unwrap();
    // One client is in the ingress subnet and one is in the container's other subnet.
    let clients = [address(9, 77), address(1, 77)];
    for client in clients {
        links.add_address("eth0", client.into(), 32).await.unwrap();
        for host in &cluster.hosts {
            let host_links = Links::open(&host.ns).await.unwrap();
            host_links.add_route(client.into(), None, Some("eth0")).await.unwrap();
        }
    }
    for (client, host_index) in [(clients[0], 0), (clients[0], 1), (clients[1], 0), (clients[1], 1)]
    {
        let response = cluster.client.run(move || {
            let mut response = String::new();
            connect_from((client, 0), (underlay_address(host_index), 8080))?
                .read_to_string(&mut response)?;
            std::io::Result::Ok(response)
        });
        let response = response.await.unwrap().unwrap();
        assert_eq!(response, format!("web {client}"), "through host {host_index}");
    }
    // A UDP server bound to the wildcard address can only reply to clients outside its other
    // networks.
    let response = cluster.client.run(move || {
        let socket = UdpSocket::bind((clients[0], 0)).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
        socket.connect((underlay_address(0), 5353)).unwrap();
        udp_round_trip(&socket)
    });
    assert_eq!(response.await.unwrap().unwrap(), format!("dns {}", clients[0]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn local_port_serves_only_on_nodes_with_backends() {
    let cluster = TestCluster::new(3).await;
    cluster.apply(9, &[(1, 11), (2, 12)], with_ingress_backends(&[11, 12])).await;
    let local = IngressPort { local: true, ..ingress_port(Protocol::Tcp, 8080, 80) };
    publish(&cluster, &[local]).await;
    for (host, last) in [(1, 11), (2, 12)] {
        let ns = cluster.create_container(host, 9, last, vec![]).await;
        serve_tcp(&ns, 80, &format!("{last}")).await;
    }
    let err = request_tcp(&cluster.client, (underlay_address(0), 8080)).await.unwrap_err();
    assert_eq!(err.kind(), ErrorKind::ConnectionRefused, "{err}");
    for _ in 0..4 {
        for (host_index, last) in [(1, 11), (2, 12)] {
            let response =
                request_tcp(&cluster.client, (underlay_address(host_index), 8080)).await.unwrap();
            assert_eq!(response, format!("{last} 192.0.2.100"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn services_share_port_on_different_host_addresses() {
    let cluster = TestCluster::new(2).await;
    cluster
        .apply(9, &[(1, 11), (1, 12)], |table| {
            table.ingress = true;
            table.vips = vec![vip(9, 5, &[11]), vip(9, 6, &[12])];
        })
        .await;
    let port_on = |ip: Ipv4Addr, vip| IngressPort {
        host_ip: Some(ipnet::IpNet::V4(ip.into())),
        vip: address(9, vip),
        ..ingress_port(Protocol::Tcp, 8080, 80)
    };
    publish(&cluster, &[port_on(Ipv4Addr::LOCALHOST, 5), port_on(underlay_address(0), 6)]).await;
    for last in [11, 12] {
        serve_tcp(&cluster.create_container(1, 9, last, vec![]).await, 80, &format!("{last}"))
            .await;
    }
    let (first, second) = (&cluster.hosts[0].ns, &cluster.hosts[1].ns);
    let loopback = (Ipv4Addr::LOCALHOST, 8080);
    assert!(request_tcp(first, loopback).await.unwrap().starts_with("11 "));
    assert!(request_tcp(second, loopback).await.unwrap().starts_with("11 "));
    assert_eq!(
        request_tcp(&cluster.client, (underlay_address(0), 8080)).await.unwrap(),
        "12 192.0.2.100"
    );
    let error = request_tcp(&cluster.client, (underlay_address(1), 8080)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn ingress_egress_follows_other_networks() {
    let cluster = TestCluster::new(2).await;
    serve_tcp(&cluster.client, 80, "world").await;
    cluster.apply(1, &[(1, 11)], |_| {}).await;
    cluster.apply(2, &[(1, 12)], |table| table.internal = true).await;
    cluster.apply(9, &[(1, 11), (1, 12)], with_ingress_backends(&[11, 12])).await;
    publish(&cluster, &tcp_and_udp_ports()).await;
    let open = cluster.create_container_on(1, &[1, 9], 11, vec![]).await;
    let closed = cluster.create_container_on(1, &[2, 9], 12, vec![]).await;
    for (ns, tag) in [(&open, "open"), (&closed, "closed")] {
        serve_tcp(ns, 80, tag).await;
        serve_udp(ns, 53, tag).await;
    }
    let (mut tcp, mut udp) = (BTreeSet::new(), BTreeSet::new());
    for _ in 0..2 {
        tcp.insert(request_tcp(&cluster.client, (underlay_address(0), 8080)).await.unwrap());
        udp.insert(request_udp(&cluster.client, (underlay_address(0), 5353)).await.unwrap());
    }
    let expected = ["closed 192.0.2.100", "open 192.0.2.100"].map(str::to_owned);
    assert_eq!((tcp, udp), (expected.clone().into(), expected.into()));
    assert_eq!(request_tcp(&open, (underlay_address(99), 80)).await.unwrap(), "world 192.0.2.2");
    assert!(request_tcp(&closed, (underlay_address(99), 80)).await.is_err());
    // Containers cannot reach each other over the ingress network, but can reach published ports.
    assert!(request_tcp(&open, (address(9, 12), 80)).await.is_err());
    for host_index in 0..2 {
        let response = request_tcp(&open, (underlay_address(host_index), 8080)).await.unwrap();
        assert!(response.contains("open") || response.contains("closed"), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn clients_fail_over_from_removed_backend() {
    let cluster = TestCluster::new(3).await;
    let endpoints = [(1, 11), (2, 12)];
    cluster.apply(9, &endpoints, with_ingress_backends(&[11])).await;
    publish(&cluster, &tcp_and_udp_ports()).await;
    for (host, last) in endpoints {
        let ns = cluster.create_container(host, 9, last, vec![]).await;
        serve_echo(&ns, 80).await;
        serve_udp(&ns, 53, &format!("{last}")).await;
    }
    let socket = connect_udp(&cluster.client, (underlay_address(0), 5353)).await;
    assert_eq!(udp_round_trip(&socket).unwrap(), "11 192.0.2.100");
    let to = (underlay_address(0), 8080);
    let mut stream = cluster.client.run(move || TcpStream::connect(to).unwrap()).await.unwrap();
    echo_byte(&mut stream).unwrap();
    cluster.apply(9, &endpoints, with_ingress_backends(&[12])).await;
    assert_eq!(udp_round_trip(&socket).unwrap(), "11 192.0.2.100", "draining");
    echo_byte(&mut stream).unwrap();
    cluster.hosts[1].net.delete_sandbox("c11").await.unwrap();
    cluster.apply(9, &endpoints[1..], with_ingress_backends(&[12])).await;
    assert_eq!(udp_round_trip(&socket).unwrap(), "12 192.0.2.100");
    let reset = echo_byte(&mut stream).unwrap_err();
    assert_eq!(reset.kind(), ErrorKind::ConnectionReset, "{reset}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn policy_routes_are_repaired_and_pruned() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(1, 12)];
    cluster.apply(9, &endpoints, with_ingress_backends(&[12])).await;
    publish(&cluster, &tcp_and_udp_ports()).await;
    serve_tcp(&cluster.create_container(1, 9, 12, vec![]).await, 80, "web").await;
    let pin = cluster.hosts[1].config.run_dir.join("net/network/net9");
    let links = Links::open(&NetNs::open(&pin).unwrap()).await.unwrap();
    let selector = Selector::Mark(200);
    assert!(links.policy_routes().await.unwrap().contains_key(&selector));
    links.delete_policy_route(selector).await.unwrap();
    assert!(!cluster.hosts[1].net.repair().await.is_empty());
    assert_eq!(
        request_tcp(&cluster.client, (underlay_address(0), 8080)).await.unwrap(),
        "web 192.0.2.100"
    );
    let mut without_peers = cluster.table(9, 1, &[]);
    with_ingress_backends(&[12])(&mut without_peers);
    without_peers.peers.clear();
    cluster.hosts[1].net.apply(without_peers.clone()).await.unwrap();
    assert!(!links.policy_routes().await.unwrap().contains_key(&selector));
    assert_eq!(cluster.hosts[1].net.apply(without_peers).await.unwrap().change_count, 0);
}
