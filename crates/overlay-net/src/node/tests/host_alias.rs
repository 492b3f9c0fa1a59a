//! Tests for connections from containers to the host at 172.17.0.1.

use std::net::{IpAddr, Ipv4Addr, TcpListener};

use super::harness::*;
use crate::host_alias::ADDRESS;
use crate::kernel::netns::NetNs;
use crate::table::{HostPort, NODE_LOCAL_PREFIX, Protocol};

/// Connects to a server on the host that listens only on the alias, and returns the client address
/// that the server sees.
async fn client_address(host: &NetNs, container: &NetNs) -> IpAddr {
    let listener = host.run(|| TcpListener::bind((ADDRESS, 0))).await.unwrap().unwrap();
    let server = listener.local_addr().unwrap();
    let timeout = std::time::Duration::from_secs(10);
    let connect = move || std::net::TcpStream::connect_timeout(&server, timeout);
    let _client = container.run(connect).await.unwrap().unwrap();
    listener.accept().unwrap().1.ip()
}

/// Creates the default bridge, whose gateway is the alias, and a container on it.
async fn create_bridge_container(cluster: &TestCluster, ports: Vec<HostPort>) -> NetNs {
    let host = &cluster.hosts[0];
    let mut bridge = cluster.table(2, 0, &[]);
    bridge.id = format!("{NODE_LOCAL_PREFIX}bridge");
    bridge.subnet = "172.17.0.0/16".parse().unwrap();
    (bridge.vni, bridge.gateway, bridge.node_address) = (0, ADDRESS, ADDRESS);
    bridge.host_reachable = true;
    let attachment = crate::Attachment::new(bridge.id.as_str(), Ipv4Addr::new(172, 17, 0, 2));
    host.net.apply(bridge).await.unwrap();
    let sandbox = host.net.create_sandbox("c2", vec![attachment], ports).await.unwrap();
    NetNs::open(&sandbox.netns).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn containers_reach_host_with_and_without_default_network() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    host.net.enable_host_alias().await;
    cluster.apply(1, &[], |_| {}).await;
    let task = cluster.create_container(0, 1, 10, vec![host_port(8080, 80, Protocol::Tcp)]).await;
    serve_tcp(&task, 80, "task").await;
    serve_udp(&host.ns, 53, "host").await;

    assert_eq!(client_address(&host.ns, &task).await, Ipv4Addr::new(172, 17, 240, 0));
    assert_eq!(request_udp(&task, (ADDRESS, 53)).await.unwrap(), "host 172.17.240.0");
    assert!(request_tcp(&task, (ADDRESS, 8080)).await.unwrap().starts_with("task 169.254."));
    assert!(!host.net.interface_addresses().await.unwrap().contains(&ADDRESS.into()));

    let container = create_bridge_container(&cluster, vec![]).await;
    assert_eq!(client_address(&host.ns, &container).await, Ipv4Addr::new(172, 17, 240, 1));
    assert_eq!(client_address(&host.ns, &task).await, Ipv4Addr::new(172, 17, 240, 0));
    assert!(host.net.repair_networks().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn default_bridge_serves_published_ports() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    host.net.enable_host_alias().await;
    cluster.apply(1, &[], |_| {}).await;
    let ports = vec![host_port(8080, 80, Protocol::Tcp)];
    let container = create_bridge_container(&cluster, ports).await;
    serve_tcp(&container, 80, "web").await;

    // The container has sent nothing yet, so the host must resolve the network's end with ARP.
    let response = request_tcp(&cluster.client, (underlay_address(0), 8080)).await;
    assert_eq!(response.unwrap(), "web 192.0.2.100");
    assert!(request_tcp(&host.ns, (ADDRESS, 8080)).await.unwrap().starts_with("web 169.254."));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn alias_yields_to_other_machines_but_not_to_docker() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    host.net.enable_host_alias().await;
    cluster.apply(1, &[], |_| {}).await;
    let task = cluster.create_container(0, 1, 10, vec![]).await;

    run_command(&cluster.client, "ip address add 172.17.0.1/32 dev lo").await;
    serve_tcp(&cluster.client, 80, "vpn").await;
    run_command(&host.ns, "ip route add 172.16.0.0/12 via 192.0.2.100").await;
    host.net.repair_networks().await;
    assert_eq!(host.net.host_alias().await.unwrap(), None);
    assert_eq!(request_tcp(&task, (ADDRESS, 80)).await.unwrap(), "vpn 192.0.2.1");

    run_command(&host.ns, "ip link add docker0 up type bridge").await;
    run_command(&host.ns, "ip address add 172.17.0.1/16 dev docker0").await;
    host.net.repair_networks().await;
    assert_eq!(host.net.host_alias().await.unwrap(), Some(ADDRESS));
    assert_eq!(client_address(&host.ns, &task).await, Ipv4Addr::new(172, 17, 240, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn other_machines_cannot_connect_to_alias() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    host.net.enable_host_alias().await;
    cluster.apply(1, &[], |_| {}).await;
    serve_tcp(&host.ns, 80, "host").await;
    run_command(&cluster.client, "ip route add 172.17.0.1 via 192.0.2.1").await;

    assert!(request_tcp(&host.ns, (ADDRESS, 80)).await.unwrap().starts_with("host"));
    assert!(request_tcp(&cluster.client, (underlay_address(0), 80)).await.is_ok());
    assert!(request_tcp(&cluster.client, (ADDRESS, 80)).await.is_err());
}
