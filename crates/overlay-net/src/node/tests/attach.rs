//! Tests for connecting and disconnecting running containers.

use std::net::TcpStream;

use super::harness::*;
use crate::error::NetError;
use crate::kernel::netns::NetNs;
use crate::lan::{LanKind, LanOptions, MacvlanMode};
use crate::netlink::link::Links;
use crate::node::NodeNet;
use crate::table::{Attachment, LanNetwork, Protocol};

async fn eth_link_names(ns: &NetNs) -> Vec<String> {
    let links = Links::open(ns).await.unwrap().list().await.unwrap();
    let mut names: Vec<String> = links.into_iter().map(|link| link.name).collect();
    names.retain(|name| name.starts_with("eth"));
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn connections_survive_attach_and_detach() {
    let cluster = TestCluster::new(2).await;
    for net in [1, 2, 3] {
        cluster.apply(net, &[(0, 10), (1, 11)], |_| {}).await;
    }
    let a = cluster.create_container(0, 1, 10, vec![host_port(8080, 80, Protocol::Tcp)]).await;
    let b = cluster.create_container_on(1, &[1, 2, 3], 11, vec![]).await;
    serve_echo(&b, 7).await;
    serve_tcp(&b, 80, "b").await;
    serve_tcp(&a, 80, "a").await;
    let connect = || TcpStream::connect((address(1, 11), 7)).unwrap();
    let mut stream = a.run(connect).await.unwrap();
    assert!(request_tcp(&a, (address(2, 11), 80)).await.is_err());
    cluster.create_container_on(0, &[1, 2, 3], 10, vec![]).await;
    assert_eq!(request_tcp(&a, (address(2, 11), 80)).await.unwrap(), "b 10.0.2.10");
    assert_eq!(request_tcp(&b, (address(3, 10), 80)).await.unwrap(), "a 10.0.3.11");
    // The third link keeps its name after the second is deleted.
    cluster.create_container_on(0, &[1, 3], 10, vec![]).await;
    assert_eq!(eth_link_names(&a).await, ["eth0", "eth2"]);
    assert!(request_tcp(&a, (address(2, 11), 80)).await.is_err());
    assert_eq!(request_tcp(&a, (address(3, 11), 80)).await.unwrap(), "b 10.0.3.10");
    cluster.create_container_on(0, &[1, 2], 10, vec![]).await;
    assert_eq!(request_tcp(&a, (address(2, 11), 80)).await.unwrap(), "b 10.0.2.10");
    let response = request_tcp(&cluster.client, (underlay_address(0), 8080)).await.unwrap();
    assert_eq!(response, "a 192.0.2.100");
    a.run(move || echo_byte(&mut stream)).await.unwrap().unwrap();
    let repairs = cluster.hosts[0].net.repair().await;
    assert!(repairs.is_empty(), "{repairs:?}");
    let err = cluster.hosts[0].net.create_sandbox("c10", vec![], vec![]).await.unwrap_err();
    assert!(matches!(&err, NetError::Invalid(message) if message.contains("8080")), "{err}");
}

/// Applies the external network 1, the internal network 2 and the ingress network 9.
async fn apply_with_ingress(cluster: &TestCluster) {
    cluster.apply(1, &[], |_| {}).await;
    cluster.apply(2, &[], |table| table.internal = true).await;
    cluster.apply(9, &[], |table| table.ingress = true).await;
}

/// Adds the ingress network to a container on the network `net`.
async fn join_ingress(node: &NodeNet, net: u8, last_octet: u8) {
    let own = Attachment::new(format!("net{net}"), address(net, last_octet));
    let ingress = Attachment { dynamic: true, ..Attachment::new("net9", address(9, last_octet)) };
    node.create_sandbox(&format!("c{last_octet}"), vec![ingress, own], vec![]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn joining_the_ingress_network_keeps_the_default_route() {
    let mut cluster = TestCluster::new(1).await;
    apply_with_ingress(&cluster).await;
    serve_echo(&cluster.client, 7).await;
    serve_tcp(&cluster.client, 80, "world").await;
    let open = cluster.create_container(0, 1, 10, vec![]).await;
    let isolated = cluster.create_container(0, 2, 11, vec![]).await;
    let connect = || TcpStream::connect((underlay_address(99), 7)).unwrap();
    let stream = open.run(connect).await.unwrap();

    for restarts_first in [false, true] {
        if restarts_first {
            cluster.hosts[0].net = NodeNet::open(cluster.hosts[0].config.clone()).await.unwrap();
            apply_with_ingress(&cluster).await;
        }
        let node = &cluster.hosts[0].net;
        join_ingress(node, 1, 10).await;
        join_ingress(node, 2, 11).await;
        let repairs = node.repair().await;
        assert!(restarts_first || repairs.is_empty(), "{repairs:?}");

        assert_eq!(eth_link_names(&open).await, ["eth0", "eth1"]);
        let mut stream = stream.try_clone().unwrap();
        open.run(move || echo_byte(&mut stream)).await.unwrap().unwrap();
        assert!(request_tcp(&isolated, (underlay_address(99), 80)).await.is_err());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn egress_uses_non_internal_network() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(1, &[], |table| table.internal = true).await;
    cluster.apply(2, &[], |_| {}).await;
    cluster.apply(3, &[], |_| {}).await;
    serve_tcp(&cluster.client, 80, "world").await;
    let a = cluster.create_container(0, 1, 10, vec![]).await;
    let has_egress = async || request_tcp(&a, (underlay_address(99), 80)).await.is_ok();
    assert!(!has_egress().await);
    for nets in [&[1, 2][..], &[1, 2, 3], &[1, 3]] {
        cluster.create_container_on(0, nets, 10, vec![]).await;
        assert!(has_egress().await, "{nets:?}");
    }
    cluster.create_container(0, 1, 10, vec![]).await;
    assert!(!has_egress().await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn restarted_daemon_applies_attachment_changes() {
    let mut cluster = TestCluster::new(1).await;
    for net in [1, 2, 3] {
        cluster.apply(net, &[], |_| {}).await;
    }
    let a = cluster.create_container_on(0, &[1, 2], 10, vec![]).await;
    let b = cluster.create_container_on(0, &[1, 3], 11, vec![]).await;
    serve_tcp(&b, 80, "b").await;
    cluster.hosts[0].net = NodeNet::open(cluster.hosts[0].config.clone()).await.unwrap();
    for net in [1, 2, 3] {
        cluster.apply(net, &[], |_| {}).await;
    }
    cluster.create_container_on(0, &[1, 3], 10, vec![]).await;
    assert_eq!(eth_link_names(&a).await.len(), 2);
    assert_eq!(request_tcp(&a, (address(3, 11), 80)).await.unwrap(), "b 10.0.3.10");
    assert_eq!(request_tcp(&a, (address(1, 11), 80)).await.unwrap(), "b 10.0.1.10");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn macvlan_keeps_default_route() {
    let cluster = TestCluster::new(1).await;
    cluster.apply(2, &[], |_| {}).await;
    let net = &cluster.hosts[0].net;
    let kind = LanKind::Macvlan(MacvlanMode::Bridge);
    let lan = LanNetwork {
        options: LanOptions { kind, parent: Some("eth0".into()) },
        subnet: "192.0.2.0/24".parse().unwrap(),
        gateway: underlay_address(99),
        ipv6: None,
        internal: false,
    };
    let lan = Attachment { lan: Some(lan), ..Attachment::new("lan", underlay_address(49)) };
    let sandbox = net.create_sandbox("c10", vec![lan.clone()], vec![]).await.unwrap();
    let both = vec![lan, Attachment::new("net2", address(2, 10))];
    net.create_sandbox("c10", both.clone(), vec![]).await.unwrap();
    let a = NetNs::open(&sandbox.netns).unwrap();
    assert_eq!(eth_link_names(&a).await, ["eth0", "eth1"]);
    let show = || std::process::Command::new("ip").args(["route", "show", "default"]).output();
    let output = NetNs::open(&sandbox.netns).unwrap().run(show).await.unwrap().unwrap();
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.lines().count() == 1 && output.contains("192.0.2.100 dev eth0 "), "{output}");
    net.create_sandbox("c10", both, vec![]).await.unwrap();
    assert_eq!(eth_link_names(&a).await.len(), 2);
    assert!(net.repair().await.is_empty());
}
