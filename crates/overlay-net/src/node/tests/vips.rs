//! Tests for container-to-container traffic, both direct and through virtual IPs.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::harness::*;

/// Allows for SYN retransmissions after one and two more seconds, because packets to the old
/// backend may be lost.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn cross_host_traffic_preserves_source_address() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(0, 10), (1, 11), (1, 12)];
    cluster.apply(1, &endpoints, |_| {}).await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let b = cluster.create_container(1, 1, 11, vec![]).await;
    let c = cluster.create_container(1, 1, 12, vec![]).await;
    serve_tcp(&b, 80, "b").await;
    serve_udp(&b, 53, "b").await;
    for from in [&a, &c] {
        let expected = if std::ptr::eq(from, &a) { "b 10.0.1.10" } else { "b 10.0.1.12" };
        assert_eq!(request_tcp(from, (address(1, 11), 80)).await.unwrap(), expected);
        assert_eq!(request_udp(from, (address(1, 11), 53)).await.unwrap(), expected);
    }
    // Connections to an unassigned address are rejected immediately.
    let err = request_tcp(&a, (address(1, 99), 80)).await.unwrap_err();
    assert_eq!(err.kind(), ErrorKind::HostUnreachable, "{err}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn vip_balances_connections_and_preserves_source() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(0, 10), (0, 11), (1, 12)];
    cluster.apply(1, &endpoints, |table| table.vips = vec![vip(1, 5, &[11, 12])]).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;
    for (host, last) in [(0, 11), (1, 12)] {
        let ns = cluster.create_container(host, 1, last, vec![]).await;
        serve_tcp(&ns, 80, &format!("{last}")).await;
        serve_udp(&ns, 53, &format!("{last}")).await;
    }
    let mut responses: BTreeMap<String, usize> = BTreeMap::new();
    for _ in 0..20 {
        *responses.entry(request_tcp(&client, (address(1, 5), 80)).await.unwrap()).or_default() +=
            1;
        *responses.entry(request_udp(&client, (address(1, 5), 53)).await.unwrap()).or_default() +=
            1;
    }
    let expected =
        BTreeMap::from([("11 10.0.1.10".to_owned(), 20), ("12 10.0.1.10".to_owned(), 20)]);
    assert_eq!(responses, expected, "{}", dump_ruleset(&client).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn container_reaches_itself_through_vip() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |table| table.vips = vec![vip(1, 5, &[10])]).await;
    let container = cluster.create_container(0, 1, 10, vec![]).await;
    serve_tcp(&container, 80, "me").await;
    assert_eq!(request_tcp(&container, (address(1, 5), 80)).await.unwrap(), "me 10.0.1.200");
    serve_udp(&container, 53, "me").await;
    assert_eq!(request_udp(&container, (address(1, 5), 53)).await.unwrap(), "me 10.0.1.200");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn vip_without_backends_rejects_immediately() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |table| table.vips = vec![vip(1, 5, &[])]).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;
    for _ in 0..20 {
        let tcp = request_tcp(&client, (address(1, 5), 80)).await.unwrap_err();
        assert_eq!(tcp.kind(), ErrorKind::ConnectionRefused, "{tcp}");
        let udp = request_udp(&client, (address(1, 5), 53)).await.unwrap_err();
        assert_eq!(udp.kind(), ErrorKind::ConnectionRefused, "{udp}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn draining_keeps_flows_and_removal_moves_them() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(0, 10), (1, 11), (1, 12)];
    let table_with_backends =
        |cluster: &TestCluster, backends: &'static [u8], endpoints: &'static [(usize, u8)]| {
            let mut table = cluster.table(1, 0, endpoints);
            table.vips = vec![vip(1, 5, backends)];
            table
        };
    cluster.apply(1, &endpoints, |_| {}).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;
    for last in [11, 12] {
        let ns = cluster.create_container(1, 1, last, vec![]).await;
        serve_echo(&ns, 80).await;
        serve_udp(&ns, 53, &format!("{last}")).await;
    }
    let net = &cluster.hosts[0].net;
    net.apply(table_with_backends(&cluster, &[11], &[(1, 11), (1, 12)])).await.unwrap();
    let to = (address(1, 5), 80);
    let mut stream = client.run(move || TcpStream::connect(to).unwrap()).await.unwrap();
    echo_byte(&mut stream).unwrap();
    let socket = connect_udp(&client, (address(1, 5), 53)).await;
    assert_eq!(udp_round_trip(&socket).unwrap(), "11 10.0.1.10");
    // The container is still an endpoint but no longer a backend, so it is draining.
    net.apply(table_with_backends(&cluster, &[12], &[(1, 11), (1, 12)])).await.unwrap();
    assert_eq!(udp_round_trip(&socket).unwrap(), "11 10.0.1.10");
    echo_byte(&mut stream).unwrap();
    assert_eq!(request_udp(&client, (address(1, 5), 53)).await.unwrap(), "12 10.0.1.10");
    // The endpoint is removed.
    net.apply(table_with_backends(&cluster, &[12], &[(1, 12)])).await.unwrap();
    assert_eq!(udp_round_trip(&socket).unwrap(), "12 10.0.1.10");
    let reset = echo_byte(&mut stream).unwrap_err();
    assert_eq!(reset.kind(), ErrorKind::ConnectionReset, "{reset}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn backend_replacement_never_rejects_connections() {
    let cluster = TestCluster::new(2).await;
    cluster.apply(1, &[(0, 10), (1, 11), (1, 12)], |_| {}).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;
    for last in [11, 12] {
        serve_echo(&cluster.create_container(1, 1, last, vec![]).await, 80).await;
    }
    let set_backend = async |last: u8| {
        let mut table = cluster.table(1, 0, &[(1, last)]);
        table.vips = vec![vip(1, 5, &[last])];
        cluster.hosts[0].net.apply(table).await.unwrap();
    };
    set_backend(11).await;
    let done = Arc::new(AtomicBool::new(false));
    let (to, stop) = ((address(1, 5), 80).into(), done.clone());
    let connecting = client.run(move || {
        let mut connections = 0;
        while !stop.load(Ordering::Relaxed) {
            let stream = TcpStream::connect_timeout(&to, CONNECT_TIMEOUT);
            stream.unwrap_or_else(|error| {
                panic!("connect failed after {connections} connections: {error}")
            });
            connections += 1;
        }
        connections
    });
    let replacing = async {
        for last in [12, 11].into_iter().cycle().take(100) {
            set_backend(last).await;
        }
        done.store(true, Ordering::Relaxed);
    };
    let (connections, ()) = tokio::join!(connecting, replacing);
    assert!(connections.unwrap() > 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn networks_with_same_subnet_are_isolated() {
    let cluster = TestCluster::new(2).await;
    for (id, vni) in [("red", 5001), ("blue", 5002)] {
        for (host_index, host) in cluster.hosts.iter().enumerate() {
            let mut table = cluster.table(1, host_index, &[(0, 10), (1, 20)]);
            (table.id, table.vni) = (id.to_owned(), vni);
            host.net.apply(table).await.unwrap();
        }
    }
    let mut clients = vec![];
    for id in ["red", "blue"] {
        for (host, last) in [(0, 10), (1, 20)] {
            let attachment = crate::Attachment::new(id.to_owned(), address(1, last));
            let name = format!("{id}{last}");
            let net = &cluster.hosts[host].net;
            let sandbox = net.create_sandbox(&name, vec![attachment], vec![]).await.unwrap();
            let ns = crate::kernel::netns::NetNs::open(&sandbox.netns).unwrap();
            if last == 20 {
                serve_tcp(&ns, 80, id).await;
            } else {
                clients.push((id, ns));
            }
        }
    }
    for (id, ns) in &clients {
        let response = request_tcp(ns, (address(1, 20), 80)).await.unwrap();
        assert_eq!(response, format!("{id} 10.0.1.10"));
    }
}
