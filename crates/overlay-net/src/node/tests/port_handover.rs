//! Tests of the handover of ports from and to a program that publishes them as Docker does.

use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use swarm_network_policy::Identity;

use super::harness::*;
use crate::kernel::netns::NetNs;
use crate::node::{NodeNet, SandboxConfig};
use crate::policy::table::Member;
use crate::port_owner::PortHandover::{self, Overriding, Withheld};
use crate::table::{Attachment, IngressPort, Protocol};

const MESH_PORT: u16 = 7000;
const HOST_PORT: u16 = 7001;
/// Port of the routing mesh on which the service echoes.
const ECHO_PORT: u16 = 7002;
/// Port to which the other program's rules translate.
const DOCKER_PORT: u16 = 9000;

async fn set_handover(net: &NodeNet, handover: Option<PortHandover>) {
    let by_service = handover.map(|handover| ("web".to_owned(), handover));
    net.set_host_port_handovers(by_service.into_iter().collect()).await.unwrap();

    let ports = [
        ingress_port(Protocol::Tcp, MESH_PORT, 80),
        ingress_port(Protocol::Udp, MESH_PORT, 80),
        ingress_port(Protocol::Tcp, ECHO_PORT, 81),
    ];
    net.set_ingress(ports.map(|port| IngressPort { handover, ..port }).into()).await.unwrap();
}

/// Starts the task of the service `web`, which responds with `service`.
async fn start_task(net: &NodeNet) {
    let identity = Identity { service: "web".to_owned(), stack: String::new() };
    let config = SandboxConfig {
        attachments: vec![
            Attachment::new("net1", address(1, 12)),
            Attachment::new("net9", address(9, 12)),
        ],
        member: Some(Member { identity, ..Member::default() }),
        ..SandboxConfig::default()
    };
    net.ensure_sandbox("c12", config).await.unwrap();
    let sandbox = net.publish_ports("c12", &[host_port(HOST_PORT, 80, Protocol::Tcp)]).await;

    let ns = NetNs::open(&sandbox.unwrap().netns).unwrap();
    serve_tcp(&ns, 80, "service").await;
    serve_udp(&ns, 80, "service").await;
    serve_echo(&ns, 81).await;
}

/// Writes the other program's rules again, which makes them the first of their priority.
async fn write_docker_rules(ns: &NetNs) {
    run_command(ns, "nft add table ip docker ; delete table ip docker ; add table ip docker").await;
    for hook in ["prerouting", "output"] {
        let chain = format!("{{ type nat hook {hook} priority -100 ; }}");
        run_command(ns, &format!("nft -- add chain ip docker {hook} {chain}")).await;

        let target = format!("dnat to {}:{DOCKER_PORT}", underlay_address(0));
        for protocol in ["tcp", "udp"] {
            let ports = format!("{protocol} dport {MESH_PORT}-{ECHO_PORT}");
            run_command(ns, &format!("nft add rule ip docker {hook} {ports} {target}")).await;
        }
    }
}

async fn bind_tcp_ports(ns: &NetNs) -> [io::Result<TcpListener>; 2] {
    let bind = |port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
    ns.run(move || [MESH_PORT, HOST_PORT].map(bind)).await.unwrap()
}

/// Asserts that external, local and loopback clients reach the server with the tag `expected`.
async fn assert_receiver(cluster: &TestCluster, expected: &str) {
    let host = &cluster.hosts[0].ns;
    write_docker_rules(host).await;

    let public = underlay_address(0);
    for (client, to) in [(&cluster.client, public), (host, public), (host, Ipv4Addr::LOCALHOST)] {
        for port in [MESH_PORT, HOST_PORT] {
            let response = request_tcp(client, (to, port)).await.unwrap();
            assert!(response.starts_with(expected), "{to}:{port}: {response}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn handover_moves_new_connections_in_both_directions() {
    let cluster = TestCluster::new(1).await;
    let Host { ns, net, config, .. } = &cluster.hosts[0];
    cluster.apply(1, &[], |_| {}).await;
    cluster
        .apply(9, &[], |table| {
            table.ingress = true;
            table.vips = vec![vip(9, 5, &[12])];
        })
        .await;

    serve_tcp(ns, DOCKER_PORT, "docker").await;
    serve_udp(ns, DOCKER_PORT, "docker").await;
    let sockets = bind_tcp_ports(ns).await.map(Result::unwrap);
    let flow = connect_udp(&cluster.client, (underlay_address(0), MESH_PORT)).await;
    let udp_response = || tokio::task::block_in_place(|| udp_round_trip(&flow)).unwrap();

    set_handover(net, Some(Withheld)).await;
    start_task(net).await;
    assert_receiver(&cluster, "docker").await;
    assert!(udp_response().starts_with("docker"));

    set_handover(net, Some(Overriding)).await;
    assert_receiver(&cluster, "service").await;
    assert!(udp_response().starts_with("service"));
    assert_eq!(net.port_report().await.unwrap().conflicts, []);

    // The rules stay while the other program has the sockets, which are bound afterward.
    set_handover(net, None).await;
    assert_receiver(&cluster, "service").await;
    drop(sockets);
    net.repair().await;
    assert!(bind_tcp_ports(ns).await.iter().all(Result::is_err));

    set_handover(net, Some(Overriding)).await;
    let _sockets = bind_tcp_ports(ns).await.map(Result::unwrap);
    assert_receiver(&cluster, "service").await;
    let connect = || TcpStream::connect((underlay_address(0), ECHO_PORT));
    let mut established = cluster.client.run(connect).await.unwrap().unwrap();

    set_handover(net, Some(Withheld)).await;
    assert_receiver(&cluster, "docker").await;
    assert!(udp_response().starts_with("docker"));
    tokio::task::block_in_place(|| echo_byte(&mut established)).unwrap();

    // Neither a restart nor the end of the handover publishes a withheld port.
    let restarted = NodeNet::open(config.clone()).await.unwrap();
    assert_receiver(&cluster, "docker").await;
    set_handover(&restarted, None).await;
    assert_receiver(&cluster, "docker").await;
}
