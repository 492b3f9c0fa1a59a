//! Tests that cached connections behave like those on the standard path.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

use swarm_network_policy::Policy;

use super::*;
use crate::kernel::snmp::forwarded_packets;
use crate::kernel::sysctl;
use crate::table::{Attachment, Balance};
use crate::{Member, PolicyTable, SandboxConfig};

/// Time after which a packet counts as dropped. It is below the lifetime of a cache entry.
const DROP_TIMEOUT: Duration = Duration::from_millis(50);

impl Pair {
    fn network_ns(&self, host: usize) -> NetNs {
        self.cluster.hosts[host].net.network_namespace("net1").unwrap()
    }

    async fn connect(&self, last_octet: u8, port: u16) -> TcpStream {
        let connect = move || TcpStream::connect((address(1, last_octet), port)).unwrap();
        self.client.run(connect).await.unwrap()
    }

    /// Waits until most packets of an echo connection skip the routing of both hosts.
    async fn wait_until_cached(&self, stream: &mut TcpStream) {
        let forwarded = async || {
            let mut sum = 0;
            for host in [0, 1] {
                sum += self.network_ns(host).run(forwarded_packets).await.unwrap().unwrap();
            }
            sum
        };

        eventually("the connection is cached", async || {
            let before = forwarded().await;
            (0..ROUND_TRIPS).for_each(|_| echo_byte(stream).unwrap());
            forwarded().await - before < ROUND_TRIPS / 2
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, ethtool"]
async fn translated_connections_have_valid_checksums() {
    for pair in [Pair::unencrypted().await, inline::encrypted_pair().await] {
        pair.disable_offloads().await;
        for ns in [&pair.client, &pair.server] {
            run_command(ns, "ethtool -K eth0 tx off rx off").await;
        }

        // Both connections get this port, so NAT has to change it for the second one.
        let one_port = ("ipv4/ip_local_port_range".to_owned(), "40000 40000".to_owned());
        sysctl::write_values(&pair.client, vec![one_port]).await.unwrap();
        let mut through_vip = pair.connect(5, ECHO_PORT).await;
        let mut direct = pair.connect(20, ECHO_PORT).await;

        pair.wait_until_cached(&mut through_vip).await;
        pair.wait_until_cached(&mut direct).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn draining_keeps_a_connection_and_removal_ends_it() {
    let pair = Pair::unencrypted().await;
    let net = &pair.cluster.hosts[0].net;
    let mut stream = pair.connect(5, ECHO_PORT).await;
    pair.wait_until_cached(&mut stream).await;
    pair.echo_streams().await;

    let draining = NetworkTable { vips: vec![vip(1, 5, &[])], ..pair.table(0) };
    net.apply(draining.clone()).await.unwrap();
    pair.wait_until_cached(&mut stream).await;

    net.apply(NetworkTable { endpoints: vec![], ..draining }).await.unwrap();
    assert_eq!(echo_byte(&mut stream).unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn new_policy_stops_the_next_packet() {
    let pair = Pair::unencrypted().await;
    let net = &pair.cluster.hosts[1].net;
    pair.cluster.apply(1, &[(0, 10), (1, 20), (1, 21)], |_| {}).await;
    let config = SandboxConfig {
        attachments: vec![Attachment::new("net1", address(1, 21))],
        member: Some(Member { service_id: "db".to_owned(), ..Member::default() }),
        ..SandboxConfig::default()
    };
    let server = NetNs::open(&net.ensure_sandbox("db", config).await.unwrap().netns).unwrap();
    serve_echo(&server, ECHO_PORT).await;
    let mut stream = pair.connect(21, ECHO_PORT).await;
    pair.wait_until_cached(&mut stream).await;

    let closed = Arc::new(Policy { ingress: Some(vec![]), ..Policy::default() });
    let policies = [("db".to_owned(), closed)].into();
    net.set_policies(PolicyTable { policies, ..PolicyTable::default() }).await.unwrap();
    stream.write_all(b"x").unwrap();
    stream.set_read_timeout(Some(DROP_TIMEOUT)).unwrap();
    assert!(stream.read_exact(&mut [0]).is_err());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn idle_connection_outlives_a_cached_acknowledgment() {
    for idle_timeout_secs in [None, Some(3600)] {
        assert_idle_connection_survives(Balance { idle_timeout_secs, ..Balance::default() }).await;
    }
}

async fn assert_idle_connection_survives(balance: Balance) {
    let pair = Pair::unencrypted().await;
    let net = &pair.cluster.hosts[0].net;

    // Stands for the kernel's default of five minutes, which the next shortcut has to raise.
    let alone = NetworkTable { peers: vec![], endpoints: vec![], vips: vec![], ..pair.table(0) };
    net.apply(alone).await.unwrap();
    let timeout = ("netfilter/nf_conntrack_tcp_timeout_unacknowledged".to_owned(), "1".to_owned());
    sysctl::write_values(&pair.network_ns(0), vec![timeout]).await.unwrap();
    let vips = vec![crate::Vip { balance, ..vip(1, 5, &[20]) }];
    net.apply(NetworkTable { vips, ..pair.table(0) }).await.unwrap();
    pair.wait_until_cached(&mut pair.connect(5, ECHO_PORT).await).await;

    // Conntrack sees the server's greeting. The handshake has cached the client's direction.
    let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 25)).unwrap();
    let listener = pair.server.run(listen).await.unwrap();
    let mut client = pair.connect(5, 25).await;
    let (mut server, _) = listener.accept().unwrap();
    server.write_all(b"hello").unwrap();
    client.read_exact(&mut [0; 5]).unwrap();

    let idle_since = Instant::now();
    eventually("the timeout has passed", async || idle_since.elapsed().as_secs() >= 2).await;
    client.write_all(b"x").unwrap();
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    server.read_exact(&mut [0]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn connection_survives_restarts_of_both_daemons() {
    let mut pair = Pair::unencrypted().await;
    let mut stream = pair.connect(5, ECHO_PORT).await;
    for host in [0, 1] {
        pair.wait_until_cached(&mut stream).await;
        pair.restart(host, true).await;
    }
    pair.wait_until_cached(&mut stream).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn programs_of_a_container_follow_a_replaced_trunk() {
    let pair = Pair::unencrypted().await;
    let (host, ns) = (&pair.cluster.hosts[0], pair.network_ns(0));
    let mut stream = pair.connect(5, ECHO_PORT).await;
    pair.wait_until_cached(&mut stream).await;

    // Without a successful probe, the container keeps its programs.
    run_command(&host.ns, "ip xfrm policy add dst 198.51.100.0/24 dir out action block").await;
    run_command(&ns, &format!("ip link delete {}", naming::vxlan(pair.table(0).vni))).await;
    host.net.repair().await;

    // All replies are routed. So is the retransmission of a request that the cache has lost.
    let forwarded = async || ns.run(forwarded_packets).await.unwrap().unwrap();
    eventually("the cache delivers the requests", async || {
        let before = forwarded().await;
        (0..ROUND_TRIPS).for_each(|_| echo_byte(&mut stream).unwrap());
        forwarded().await - before < ROUND_TRIPS * 3 / 2
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn ttl_that_a_rule_sets_is_kept() {
    let pair = Pair::unencrypted().await;
    let chain = "chain c { type filter hook forward priority 9; ip ttl set 191; }";
    run_command(&pair.network_ns(0), &format!("nft table ip confine {{ {chain}; }}")).await;
    let chain = "chain c { type filter hook input priority 0; iifname eth0 ip ttl != 190 drop; }";
    run_command(&pair.server, &format!("nft table ip check {{ {chain}; }}")).await;

    pair.wait_until_cached(&mut pair.connect(5, ECHO_PORT).await).await;
}
