//! Tests for restart, repair and deletion.

use std::net::IpAddr;
use std::time::Duration;

use super::harness::*;
use crate::error::NetError;
use crate::kernel::netns::NetNs;
use crate::naming;
use crate::netlink::link::{Links, Route, Veth};
use crate::node::NodeNet;
use crate::table::{Attachment, Protocol};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn restarted_daemon_restores_state_without_interruption() {
    let mut cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |table| table.vips = vec![vip(1, 5, &[10])]).await;
    cluster
        .apply(9, &[], |table| {
            table.ingress = true;
            table.vips = vec![vip(9, 5, &[12])];
        })
        .await;
    cluster.hosts[0].net.set_ingress(vec![ingress_port(Protocol::Tcp, 9090, 80)]).await.unwrap();
    let a = cluster.create_container(0, 1, 10, vec![host_port(8080, 80, Protocol::Tcp)]).await;
    let c = cluster.create_container(0, 9, 12, vec![]).await;
    serve_tcp(&a, 80, "a").await;
    serve_tcp(&c, 80, "c").await;
    let config = cluster.hosts[0].config.clone();
    let restarted = NodeNet::open(config).await.unwrap();
    cluster.hosts[0].net = restarted;
    let net = cluster.hosts[0].net.clone();
    assert_eq!(net.sandbox_ids().await, ["c10", "c12"]);
    assert_eq!(net.network_ids().await, ["net1", "net9"]);
    // Traffic flows before any table is applied.
    assert_eq!(
        request_tcp(&cluster.client, (underlay_address(0), 8080)).await.unwrap(),
        "a 192.0.2.100"
    );
    assert_eq!(
        request_tcp(&cluster.client, (underlay_address(0), 9090)).await.unwrap(),
        "c 192.0.2.100"
    );
    let mut table = cluster.table(1, 0, &[]);
    table.vips = vec![vip(1, 5, &[10])];
    // Only the rules are reapplied, because the new daemon cannot verify that they are unmodified.
    assert_eq!(net.apply(table.clone()).await.unwrap().change_count, 1);
    assert_eq!(net.apply(table).await.unwrap().change_count, 0);
    let reopened = cluster.create_container(0, 1, 10, vec![]).await;
    assert_eq!(request_tcp(&reopened, (address(1, 5), 80)).await.unwrap(), "a 10.0.1.200");
    assert_eq!(
        request_tcp(&cluster.client, (underlay_address(0), 9090)).await.unwrap(),
        "c 192.0.2.100"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn restart_completes_partial_link_and_keeps_custom_route() {
    let mut cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |_| {}).await;
    let partial = cluster.create_container(0, 1, 10, vec![]).await;
    let customized = cluster.create_container(0, 1, 11, vec![]).await;
    run_command(&partial, "ip link set eth0 down").await;
    run_command(&partial, "ip addr flush dev eth0").await;
    run_command(&customized, "ip route replace default dev lo").await;
    cluster.hosts[0].net = NodeNet::open(cluster.hosts[0].config.clone()).await.unwrap();
    cluster.apply(1, &[], |_| {}).await;
    serve_tcp(&customized, 80, "whole").await;
    assert_eq!(request_tcp(&partial, (address(1, 11), 80)).await.unwrap(), "whole 10.0.1.10");
    let routes = Links::open(&customized).await.unwrap().routes().await.unwrap();
    assert_eq!(routes[&Default::default()], Route::Link { link: 1 });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn apply_recovers_from_deleted_dependency() {
    let cluster = TestCluster::new(2).await;
    cluster.apply(1, &[(0, 10)], |_| {}).await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let pin = cluster.hosts[0].config.run_dir.join("net/network/net1");
    let links = Links::open(&NetNs::open(&pin).unwrap()).await.unwrap();
    links.delete("vx4097").await.unwrap();
    let b = cluster.create_container(1, 1, 11, vec![]).await;
    serve_tcp(&b, 80, "b").await;
    cluster.apply(1, &[(0, 10), (1, 11)], |_| {}).await;
    assert_eq!(request_tcp(&a, (address(1, 11), 80)).await.unwrap(), "b 10.0.1.10");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn deletion_cleans_up_and_allows_id_reuse() {
    let cluster = TestCluster::new(1).await;
    let net = &cluster.hosts[0].net;
    let host_links = Links::open(&cluster.hosts[0].ns).await.unwrap();
    let initial_link_count = host_links.list().await.unwrap().len();
    cluster.apply(1, &[], |_| {}).await;
    cluster.apply(2, &[], |_| {}).await;
    let attachments: Vec<_> =
        [1, 2].into_iter().map(|n| Attachment::new(format!("net{n}"), address(n, 10))).collect();
    for _ in 0..3 {
        let ports = vec![host_port(8080, 80, Protocol::Tcp)];
        let sandbox = net.create_sandbox("c10", attachments.clone(), ports).await.unwrap();
        let ns = NetNs::open(&sandbox.netns).unwrap();
        let container_links = Links::open(&ns).await.unwrap();
        assert!(
            container_links
                .find("eth0")
                .await
                .unwrap()
                .is_some_and(|link| link.up && link.mtu == 1450)
        );
        assert!(container_links.find("eth1").await.unwrap().is_some_and(|link| link.up));
        serve_tcp(&ns, 80, "a").await;
        request_tcp(&cluster.client, (underlay_address(0), 8080)).await.unwrap();
        let err = net.remove_network("net2").await.unwrap_err();
        assert!(matches!(err, NetError::NetworkInUse { .. }), "{err}");
        net.delete_sandbox("c10").await.unwrap();
        assert!(net.sandbox_ids().await.is_empty());
    }
    net.remove_network("net1").await.unwrap();
    net.remove_network("net2").await.unwrap();
    net.remove_network("net2").await.unwrap();
    assert_eq!(host_links.list().await.unwrap().len(), initial_link_count);
    assert!(net.network_ids().await.is_empty());
    let mut remaining = list_files(&cluster.hosts[0].config.run_dir);
    // These lists are retained because they do not belong to a network.
    remaining.retain(|file| {
        !file.ends_with("nodes-addresses.json") && !file.ends_with("kept-ports.json")
    });
    assert!(remaining.is_empty(), "{remaining:?}");
    // The VNI can be reused by another network.
    let mut table = cluster.table(1, 0, &[]);
    table.id = "another".to_owned();
    net.apply(table).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn replaces_leftovers_from_crash() {
    let cluster = TestCluster::new(1).await;
    let host_links = Links::open(&cluster.hosts[0].ns).await.unwrap();
    let other_ns = cluster.namespaces.create_ns("unrelated").await;
    let other_links = Links::open(&other_ns).await.unwrap();
    let stray = |name| Veth {
        name,
        mac: None,
        bridge: None,
        peer: "left",
        peer_mac: None,
        peer_ns: &other_ns,
        mtu: None,
        gso_max_size: None,
    };
    let (uplink, veth_name) = (naming::uplink("net1"), naming::veth("net1", "c10"));
    host_links.add_veth(&stray(&uplink)).await.unwrap();
    let run_dir = &cluster.hosts[0].config.run_dir;
    std::fs::write(run_dir.join("net/network/net1"), "").unwrap();
    std::fs::write(run_dir.join("net/sandbox/c10"), "").unwrap();
    cluster.apply(1, &[], |_| {}).await;
    assert_eq!(other_links.find("left").await.unwrap(), None);
    let network_ns = NetNs::open(&run_dir.join("net/network/net1")).unwrap();
    let links = Links::open(&network_ns).await.unwrap();
    links.add_veth(&stray(&veth_name)).await.unwrap();
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    assert_eq!(other_links.find("left").await.unwrap(), None);
    links.add_veth(&stray("c123")).await.unwrap();
    serve_tcp(&cluster.client, 80, "world").await;
    assert!(!cluster.hosts[0].net.repair().await.is_empty());
    assert_eq!(links.find("c123").await.unwrap(), None);
    assert_eq!(request_tcp(&a, (underlay_address(99), 80)).await.unwrap(), "world 192.0.2.1");
    // A restarted daemon removes namespaces that have no record.
    NetNs::create(&run_dir.join("net/sandbox/orphan")).await.unwrap();
    let restarted = NodeNet::open(cluster.hosts[0].config.clone()).await.unwrap();
    assert_eq!(restarted.sandbox_ids().await, ["c10"]);
    assert!(!run_dir.join("net/sandbox/orphan").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn dns_queries_are_dropped_while_server_is_down() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |_| {}).await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    // Close the sockets that were opened with the namespace, as if their server had exited.
    drop(cluster.hosts[0].net.open_resolver_sockets("c10").await.unwrap());
    let server = (std::net::Ipv4Addr::new(127, 0, 0, 11), 53);
    let query = async |timeout| {
        let socket = connect_udp(&a, server).await;
        socket.set_read_timeout(Some(timeout)).unwrap();
        udp_round_trip(&socket)
    };
    let err = query(Duration::from_millis(100)).await.unwrap_err();
    assert_eq!(err.kind(), std::io::ErrorKind::WouldBlock, "{err}");
    let (socket, _) = cluster.hosts[0].net.open_resolver_sockets("c10").await.unwrap();
    socket.set_nonblocking(false).unwrap();
    std::thread::spawn(move || {
        let (_, from) = socket.recv_from(&mut [0; 8]).unwrap();
        socket.send_to(b"here", from).unwrap();
    });
    assert_eq!(query(Duration::from_secs(60)).await.unwrap(), "here");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn creates_and_deletes_sandboxes_concurrently() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |_| {}).await;
    let net = &cluster.hosts[0].net;
    let creations = (10..40).map(|last| cluster.create_container(0, 1, last, vec![]));
    let namespaces = futures::future::join_all(creations).await;
    serve_tcp(&namespaces[0], 80, "first").await;
    for (ns, last) in namespaces.iter().zip(10..40).skip(1) {
        let response = request_tcp(ns, (address(1, 10), 80)).await.unwrap();
        assert_eq!(response, format!("first 10.0.1.{last}"));
    }
    let ids = net.sandbox_ids().await;
    futures::future::join_all(ids.iter().map(|id| net.delete_sandbox(id))).await;
    net.wait_for_deletions().await;
    let remaining = list_files(&cluster.hosts[0].config.run_dir.join("net/sandbox"));
    assert!(remaining.is_empty(), "{remaining:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn rejects_invalid_attachments_and_duplicate_vni() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |_| {}).await;
    let net = &cluster.hosts[0].net;
    let attach = |network: &str, address: &str| {
        vec![Attachment::new(network, address.parse::<IpAddr>().unwrap())]
    };
    let _a = cluster.create_container(0, 1, 10, vec![]).await;
    for (network, address, reason) in [
        ("net7", "10.0.1.11", "network net7 is not present"),
        ("net1", "10.0.2.11", "not in subnet 10.0.1.0/24"),
        ("net1", "10.0.1.10", "already used by sandbox c10"),
        ("net1", "fd00::1", "IPv6"),
    ] {
        let error = net.create_sandbox("x", attach(network, address), vec![]).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    let mut conflicting = cluster.table(1, 0, &[]);
    conflicting.id = "rival".to_owned();
    let error = net.apply(conflicting).await.unwrap_err().to_string();
    assert!(error.contains("rival") && error.contains("net1"), "{error}");
    assert_eq!(net.sandbox_ids().await, ["c10"]);
}
