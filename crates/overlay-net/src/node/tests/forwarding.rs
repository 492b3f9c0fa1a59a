//! Tests of the host's forwarding settings and of IPv6 egress.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::harness::*;
use crate::kernel::netns::NetNs;
use crate::kernel::sysctl::{self, Family};
use crate::netlink::link::{Links, Veth};
use crate::node::NodeNet;
use crate::table::{Ipv6Subnet, NetworkTable};

const PRIVATE_HOST: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);

/// Connects a server to a second interface of the first host, and routes the client to it.
async fn add_private_network(cluster: &TestCluster) -> NetNs {
    let host = &cluster.hosts[0].ns;
    let server = cluster.namespaces.create_ns("private").await;
    let veth = Veth {
        name: "sun0",
        mac: None,
        bridge: None,
        peer: "eth0",
        peer_mac: None,
        peer_ns: &server,
        mtu: None,
        gso_max_size: None,
    };
    Links::open(host).await.unwrap().add_veth(&veth).await.unwrap();

    run_command(host, "ip address add 198.51.100.1/24 dev sun0").await;
    run_command(&server, "ip link set eth0 up").await;
    run_command(&server, "ip address add 198.51.100.2/24 dev eth0").await;
    run_command(&server, "ip route add default via 198.51.100.1").await;
    run_command(&cluster.client, "ip route add 198.51.100.0/24 via 192.0.2.1").await;
    serve_tcp(&server, 80, "private").await;
    server
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn host_routes_for_neighbors_only_if_it_did_before() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    run_command(&host.ns, "sysctl -qw net.ipv4.ip_forward=0").await;
    let _server = add_private_network(&cluster).await;
    cluster.apply(1, &[], |_| {}).await;

    // A restarted daemon finds forwarding enabled, and must remember that it was not before.
    let restarted = NodeNet::open(host.config.clone()).await.unwrap();
    assert!(request_tcp(&cluster.client, (PRIVATE_HOST, 80)).await.is_err());
    restarted.remove_network("net1").await.unwrap();
    assert!(!sysctl::is_forwarding(&host.ns, Family::Ipv4).await.unwrap());

    run_command(&host.ns, "sysctl -qw net.ipv4.ip_forward=1").await;
    restarted.apply(cluster.table(1, 0, &[])).await.unwrap();
    let response = request_tcp(&cluster.client, (PRIVATE_HOST, 80)).await.unwrap();
    assert_eq!(response, "private 192.0.2.100");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn host_routes_for_a_bridge_only_while_it_has_no_external_port() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    run_command(&host.ns, "sysctl -qw net.ipv4.ip_forward=0").await;
    let _server = add_private_network(&cluster).await;
    for command in [
        "ip link add vmbr0 up type bridge",
        "ip link set eth0 master vmbr0",
        "ip address flush dev eth0",
        "ip address add 192.0.2.1/24 dev vmbr0",
    ] {
        run_command(&host.ns, command).await;
    }
    cluster.apply(1, &[], |_| {}).await;

    // The only port is a veth, as on Docker's bridge.
    let response = request_tcp(&cluster.client, (PRIVATE_HOST, 80)).await.unwrap();
    assert_eq!(response, "private 192.0.2.100");

    run_command(&host.ns, "ip link add nic master vmbr0 type vxlan id 7 dstport 8472").await;
    host.net.repair().await;
    assert!(request_tcp(&cluster.client, (PRIVATE_HOST, 80)).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn interface_with_a_similar_name_is_not_an_uplink() {
    let cluster = TestCluster::new(1).await;
    let _server = add_private_network(&cluster).await;
    cluster.apply(1, &[], |_| {}).await;

    let container = cluster.create_container(0, 1, 10, vec![]).await;
    assert_eq!(request_tcp(&container, (PRIVATE_HOST, 80)).await.unwrap(), "private 198.51.100.1");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn ipv6_egress_is_masqueraded_unless_the_network_is_internal() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    run_command(&host.ns, "ip address add 2001:db8::1/64 dev eth0 nodad").await;
    run_command(&cluster.client, "ip address add 2001:db8::100/64 dev eth0 nodad").await;
    run_command(&host.ns, "ip6tables-nft -P FORWARD DROP").await;
    serve_tcp(&cluster.client, 80, "world").await;
    let world = ("2001:db8::100".parse::<Ipv6Addr>().unwrap(), 80);

    let configure = |table: &mut NetworkTable| {
        let subnet = "fd00::/64".parse().unwrap();
        table.ipv6 = Some(Ipv6Subnet { subnet, gateway: "fd00::1".parse().unwrap() });
        table.internal = table.id == "net2";
    };
    cluster.apply(1, &[], configure).await;
    cluster.apply(2, &[], configure).await;

    let external = cluster.create_container(0, 1, 10, vec![]).await;
    let internal = cluster.create_container(0, 2, 11, vec![]).await;
    assert_eq!(request_tcp(&external, world).await.unwrap(), "world 2001:db8::1");
    assert!(request_tcp(&internal, world).await.is_err());

    let accept_ra = || std::fs::read_to_string("/proc/sys/net/ipv6/conf/eth0/accept_ra");
    assert_eq!(host.ns.run(accept_ra).await.unwrap().unwrap().trim(), "2");
    assert!(host.net.repair().await.is_empty());
}
