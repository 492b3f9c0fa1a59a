//! Tests for dual-stack networks and for adding subnets while containers are running.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};

use super::harness::*;
use crate::kernel::netns::NetNs;
use crate::netlink::link::Links;
use crate::table::{Attachment, Ipv6Subnet, NetworkTable};

fn ipv6_subnet(net: u8) -> Ipv6Subnet {
    let subnet = format!("fd00:{net}::/64").parse().unwrap();
    Ipv6Subnet { subnet, gateway: format!("fd00:{net}::1").parse().unwrap() }
}

fn with_ipv6(table: &mut NetworkTable) {
    let net = table.id.strip_prefix("net").unwrap().parse().unwrap();
    table.ipv6 = Some(ipv6_subnet(net));
}

fn ipv6_address(net: u8, last: u8) -> Ipv6Addr {
    ipv6_subnet(net).derive_address(address(net, last))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn dual_stack_works_within_and_across_hosts() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(0, 10), (1, 11), (1, 12)];
    cluster.apply(1, &endpoints, with_ipv6).await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let b = cluster.create_container(1, 1, 11, vec![]).await;
    let c = cluster.create_container(1, 1, 12, vec![]).await;
    serve_tcp(&b, 80, "b").await;
    for (from, last) in [(&a, 10), (&c, 12)] {
        let ipv4_response = request_tcp(from, (address(1, 11), 80)).await.unwrap();
        assert_eq!(ipv4_response, format!("b {}", address(1, last)));
        let ipv6_response = request_tcp(from, (ipv6_address(1, 11), 80)).await.unwrap();
        assert_eq!(ipv6_response, format!("b {}", ipv6_address(1, last)));
    }
    // Connections to an unassigned address are rejected immediately.
    let err = request_tcp(&a, (ipv6_address(1, 99), 80)).await.unwrap_err();
    assert_eq!(err.kind(), ErrorKind::NetworkUnreachable, "{err}");
    // The host has no IPv6 route, and reports that.
    let err = request_tcp(&a, ("2001:db8::1".parse::<Ipv6Addr>().unwrap(), 80)).await.unwrap_err();
    assert_eq!(err.kind(), ErrorKind::NetworkUnreachable, "{err}");
    let mut table = cluster.table(1, 0, &endpoints);
    with_ipv6(&mut table);
    assert_eq!(cluster.hosts[0].net.apply(table).await.unwrap().change_count, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn stopping_container_ignores_new_connections() {
    let cluster = TestCluster::new(2).await;
    cluster.apply(1, &[(0, 10), (1, 11)], with_ipv6).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;
    let server = cluster.create_container(1, 1, 11, vec![]).await;
    serve_tcp(&server, 80, "server").await;
    let addresses: [IpAddr; 2] = [address(1, 11).into(), ipv6_address(1, 11).into()];
    for to in addresses {
        let error = request_tcp(&client, (to, 81)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{to}");
    }

    cluster.hosts[1].net.silence_ports("c11", crate::SilentPorts::All).await.unwrap();
    for to in addresses {
        let remote = request_tcp(&client, (to, 80)).await.unwrap_err();
        assert_eq!(remote.kind(), ErrorKind::TimedOut, "{to}");
        assert!(request_tcp(&server, (to, 80)).await.unwrap().starts_with("server"));
    }
    serve_tcp(&client, 80, "client").await;
    assert!(request_tcp(&server, (address(1, 10), 80)).await.unwrap().starts_with("client"));

    cluster.hosts[1].net.silence_ports("c11", crate::SilentPorts::Closed).await.unwrap();
    for to in addresses {
        let remote = request_tcp(&client, (to, 81)).await.unwrap_err();
        assert_eq!(remote.kind(), ErrorKind::TimedOut, "{to}");
        let local = request_tcp(&server, (to, 81)).await.unwrap_err();
        assert_eq!(local.kind(), ErrorKind::ConnectionRefused, "{to}");
        assert!(request_tcp(&client, (to, 80)).await.unwrap().starts_with("server"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn vips_share_backends_across_address_families() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(0, 10), (0, 11), (1, 12)];
    let with_backends = |backends: &'static [u8]| {
        move |table: &mut NetworkTable| {
            with_ipv6(table);
            table.vips = vec![vip(1, 5, backends), vip(1, 6, &[])];
        }
    };
    cluster.apply(1, &endpoints, with_backends(&[11, 12])).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;
    let mut servers = vec![];
    for (host, last) in [(0, 11), (1, 12)] {
        let ns = cluster.create_container(host, 1, last, vec![]).await;
        serve_tcp(&ns, 80, &format!("{last}")).await;
        servers.push(ns);
    }
    let mut responses: BTreeMap<String, usize> = BTreeMap::new();
    for _ in 0..20 {
        let response = request_tcp(&client, (ipv6_address(1, 5), 80)).await;
        let response = response.unwrap_or_else(|error| panic!("{error}"));
        *responses.entry(response).or_default() += 1;
    }
    let expected = [11, 12].map(|last| (format!("{last} {}", ipv6_address(1, 10)), 10));
    assert_eq!(responses, BTreeMap::from(expected));
    let err = request_tcp(&client, (ipv6_address(1, 6), 80)).await.unwrap_err();
    assert_eq!(err.kind(), ErrorKind::ConnectionRefused, "{err}");
    cluster.apply(1, &endpoints, with_backends(&[11])).await;
    for _ in 0..4 {
        let response = request_tcp(&client, (ipv6_address(1, 5), 80)).await.unwrap();
        assert_eq!(response, format!("11 {}", ipv6_address(1, 10)));
    }
    // A container that is its own backend observes the node address as the source.
    let response = request_tcp(&servers[0], (ipv6_address(1, 5), 80)).await.unwrap();
    assert_eq!(
        response,
        format!("11 {}", ipv6_subnet(1).derive_address(Ipv4Addr::new(10, 0, 1, 200)))
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn container_cannot_spoof_ipv6_source() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], with_ipv6).await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let b = cluster.create_container(0, 1, 11, vec![]).await;
    let links = Links::open(&a).await.unwrap();
    let link = links.index("eth0").await.unwrap();
    links.add_host_address(link, ipv6_address(1, 77).into()).await.unwrap();
    let sources = received_sources(&b, &a).await;
    assert_eq!(
        sources,
        [ipv6_address(1, 10)],
        "datagram from the spoofed address should be dropped"
    );
}

/// Sends one datagram from each address of `from` and returns the source addresses received in
/// `ns`.
async fn received_sources(ns: &NetNs, from: &NetNs) -> Vec<Ipv6Addr> {
    let bind = || std::net::UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 5353)).unwrap();
    let socket = ns.run(bind).await.unwrap();
    socket.set_read_timeout(Some(std::time::Duration::from_millis(500))).unwrap();
    from.run(|| {
        for source in [ipv6_address(1, 77), ipv6_address(1, 10)] {
            let socket = std::net::UdpSocket::bind((source, 0)).unwrap();
            socket.send_to(b"x", (ipv6_address(1, 11), 5353)).unwrap();
        }
    })
    .await
    .unwrap();
    let mut sources = vec![];
    while let Ok((_, SocketAddr::V6(from))) = socket.recv_from(&mut [0; 8]) {
        sources.push(*from.ip());
    }
    sources
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn repairs_deleted_ipv6_state() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(0, 10), (1, 11)];
    let configure = |table: &mut NetworkTable| {
        with_ipv6(table);
        table.vips = vec![vip(1, 5, &[11])];
    };
    cluster.apply(1, &endpoints, configure).await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let b = cluster.create_container(1, 1, 11, vec![]).await;
    serve_tcp(&b, 80, "b").await;
    let pin = cluster.hosts[0].config.run_dir.join("net/network/net1");
    let network_ns = NetNs::open(&pin).unwrap();
    let links = Links::open(&network_ns).await.unwrap();
    for round in 0..4 {
        match round {
            0 => links.delete_route6(ipv6_address(1, 11).into()).await.unwrap(),
            1 => links.delete_route6(ipv6_address(1, 10).into()).await.unwrap(),
            2 => {
                let lo = links.index("lo").await.unwrap();
                links.delete_address6(lo, ipv6_subnet(1).gateway).await.unwrap();
            }
            _ => links.delete("vx4097").await.unwrap(),
        }
        assert!(!cluster.hosts[0].net.repair().await.is_empty(), "round {round}");
        let response = request_tcp(&a, (ipv6_address(1, 5), 80)).await.unwrap();
        assert_eq!(response, format!("b {}", ipv6_address(1, 10)), "round {round}");
        assert!(cluster.hosts[0].net.repair().await.is_empty(), "round {round}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn running_containers_reach_added_subnet() {
    let cluster = TestCluster::new(2).await;
    cluster.apply(1, &[(0, 10), (1, 11)], |table| table.internal = true).await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let b = cluster.create_container(1, 1, 11, vec![]).await;
    serve_echo(&b, 80).await;
    let to = (address(1, 11), 80);
    let mut stream = a.run(move || TcpStream::connect(to).unwrap()).await.unwrap();
    echo_byte(&mut stream).unwrap();
    let new_address = Ipv4Addr::new(10, 77, 0, 5);
    let add_subnet = |table: &mut NetworkTable| {
        table.internal = true;
        table.extra_subnets = vec!["10.77.0.0/24".parse().unwrap()];
        if table.node_address == Ipv4Addr::new(10, 0, 1, 200) {
            let node_address = node_address(1, 1);
            table
                .endpoints
                .push(crate::table::RemoteEndpoint { address: new_address, node_address });
        }
    };
    cluster.apply(1, &[(0, 10), (1, 11)], add_subnet).await;
    let attachment = Attachment::new("net1", new_address);
    let sandbox =
        cluster.hosts[1].net.create_sandbox("far", vec![attachment], vec![]).await.unwrap();
    let c = NetNs::open(&sandbox.netns).unwrap();
    serve_tcp(&c, 80, "c").await;
    assert_eq!(request_tcp(&a, (new_address, 80)).await.unwrap(), "c 10.0.1.10");
    echo_byte(&mut stream).unwrap();
    serve_tcp(&a, 81, "a").await;
    assert_eq!(request_tcp(&c, (address(1, 10), 81)).await.unwrap(), "a 10.77.0.5");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn container_supports_custom_mac_and_extra_addresses() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], with_ipv6).await;
    let other = cluster.create_container(0, 1, 10, vec![]).await;
    let mac = [2, 0, 0, 0, 0, 7];
    let extra: Vec<IpAddr> = ["fd00:1::7", "169.254.8.8"].map(|a| a.parse().unwrap()).to_vec();
    let attachment = Attachment {
        mac: Some(mac),
        extra: extra.clone(),
        ..Attachment::new("net1", address(1, 11))
    };
    let sandbox =
        cluster.hosts[0].net.create_sandbox("own", vec![attachment], vec![]).await.unwrap();
    let ns = NetNs::open(&sandbox.netns).unwrap();
    let link = Links::open(&ns).await.unwrap().find("eth0").await.unwrap().unwrap();
    assert_eq!(link.mac, Some(mac));
    serve_tcp(&ns, 80, "own").await;
    for to in [IpAddr::V4(address(1, 11)), extra[0], extra[1]] {
        assert!(request_tcp(&other, (to, 80)).await.unwrap().starts_with("own"), "{to}");
    }
}
