//! Tests of overlapping claims on the ports of a node.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use super::harness::*;
use crate::node::{NetConfig, NodeNet};
use crate::table::{Attachment, HostPort, IngressPort, Protocol};

/// Returns a host with a network, and an ingress network whose task responds with `service`.
async fn host_with_service() -> TestCluster {
    let cluster = TestCluster::new(1).await;
    start_service(&cluster).await;
    cluster
}

async fn start_service(cluster: &TestCluster) {
    cluster.apply(1, &[], |_| {}).await;
    cluster
        .apply(9, &[], |table| {
            table.ingress = true;
            table.vips = vec![vip(9, 5, &[12])];
        })
        .await;
    serve_tcp(&cluster.create_container(0, 9, 12, vec![]).await, 80, "service").await;
}

fn port_on(addresses: &str, published: u16) -> IngressPort {
    let host_ip = Some(addresses.parse().unwrap());
    IngressPort { host_ip, ..ingress_port(Protocol::Tcp, published, 80) }
}

/// Returns the tag of the server that responds to the host's own request.
async fn responder(cluster: &TestCluster, address: Ipv4Addr, port: u16) -> String {
    let response = request_tcp(&cluster.hosts[0].ns, (address, port)).await.unwrap();
    response.split(' ').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn later_service_port_takes_no_traffic_from_earlier_owners() {
    let cluster = host_with_service().await;
    let host = &cluster.hosts[0];
    let public = underlay_address(0);

    serve_tcp(&host.ns, 7000, "process").await;
    let loopback = HostPort {
        host_ip: Some(Ipv4Addr::LOCALHOST.into()),
        ..host_port(7002, 80, Protocol::Tcp)
    };
    let ports = vec![host_port(7001, 80, Protocol::Tcp), loopback];
    serve_tcp(&cluster.create_container(0, 1, 10, ports).await, 80, "container").await;
    let local = host.ns.run(|| TcpListener::bind("127.0.0.1:7003")).await.unwrap().unwrap();

    let ports = vec![
        port_on("0.0.0.0/0", 7000),
        port_on("192.0.2.1/32", 7001),
        port_on("0.0.0.0/0", 7002),
        port_on("0.0.0.0/0", 7003),
    ];
    host.net.set_ingress(ports.clone()).await.unwrap();
    assert_eq!(host.net.port_report().await.unwrap().conflicts.len(), 4);

    for is_restarted in [false, true] {
        if is_restarted {
            NodeNet::open(host.config.clone()).await.unwrap();
        }
        assert_eq!(responder(&cluster, public, 7000).await, "process");
        assert_eq!(responder(&cluster, public, 7001).await, "container");
        assert_eq!(responder(&cluster, Ipv4Addr::LOCALHOST, 7002).await, "container");
        assert_eq!(responder(&cluster, public, 7002).await, "service");
        assert_eq!(responder(&cluster, public, 7003).await, "service");
    }

    local.set_nonblocking(true).unwrap();
    let connect = || TcpStream::connect("127.0.0.1:7003");
    let _client = host.ns.run(connect).await.unwrap().unwrap();
    local.accept().expect("the process should keep its address");

    // The port of a task is released for the service without a delay.
    host.net.delete_sandbox("c10").await.unwrap();
    host.net.wait_for_deletions().await;
    host.net.set_ingress(ports).await.unwrap();
    assert_eq!(responder(&cluster, public, 7001).await, "service");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn service_port_rejects_later_claims_only_on_its_addresses() {
    let cluster = host_with_service().await;
    let host = &cluster.hosts[0];
    host.net.set_ingress(vec![port_on("192.0.2.0/24", 7000)]).await.unwrap();

    let response = request_tcp(&cluster.client, (underlay_address(0), 7000)).await.unwrap();
    assert_eq!(response, "service 192.0.2.100");
    let error = request_tcp(&host.ns, (Ipv4Addr::LOCALHOST, 7000)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);

    let bind = host.ns.run(|| TcpListener::bind("0.0.0.0:7000")).await.unwrap();
    assert_eq!(bind.unwrap_err().kind(), ErrorKind::AddrInUse);

    let attachments = vec![Attachment::new("net1", address(1, 10))];
    let everywhere = host_port(7000, 80, Protocol::Tcp);
    let error = host.net.create_sandbox("c10", attachments.clone(), vec![everywhere]).await;
    assert_eq!(error.unwrap_err().to_string(), "port 7000/tcp is already used by service web");

    let loopback = HostPort { host_ip: Some(Ipv4Addr::LOCALHOST.into()), ..everywhere };
    host.net.create_sandbox("c10", attachments, vec![loopback]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn order_of_owners_outlives_a_reboot() {
    let ports = vec![port_on("0.0.0.0/0", 7000), port_on("0.0.0.0/0", 7001)];
    let before = host_with_service().await;
    serve_tcp(&before.hosts[0].ns, 7000, "earlier").await;
    before.hosts[0].net.set_ingress(ports.clone()).await.unwrap();

    // The rebooted host has only the state directory. A process binds the service's port before the
    // daemon starts, and the earlier owner of the other port starts last.
    let mut cluster = TestCluster::new(1).await;
    serve_tcp(&cluster.hosts[0].ns, 7001, "later").await;
    let state_dir = before.hosts[0].config.state_dir.clone();
    let config = NetConfig { state_dir, ..cluster.hosts[0].config.clone() };
    cluster.hosts[0].net = NodeNet::open(config).await.unwrap();
    start_service(&cluster).await;
    cluster.hosts[0].net.set_ingress(ports).await.unwrap();
    serve_tcp(&cluster.hosts[0].ns, 7000, "earlier").await;

    assert_eq!(responder(&cluster, underlay_address(0), 7000).await, "earlier");
    assert_eq!(responder(&cluster, underlay_address(0), 7001).await, "service");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn later_process_gets_no_traffic_of_an_ipv6_port() {
    let cluster = host_with_service().await;
    let host = &cluster.hosts[0];
    let port = port_on("::/0", 7000);
    host.net.set_ingress(vec![port.clone()]).await.unwrap();
    let connect = async || host.ns.run(|| TcpStream::connect("[::1]:7000")).await.unwrap();

    // The process binds the port before the relay does.
    let process = host.ns.run(|| TcpListener::bind("[::1]:7000")).await.unwrap().unwrap();
    host.net.open_relay_fds(port.claim()).await.unwrap_err();
    assert_eq!(connect().await.unwrap_err().kind(), ErrorKind::ConnectionRefused);

    drop(process);
    let _relay = host.net.open_relay_fds(port.claim()).await.unwrap();
    connect().await.unwrap();
}
