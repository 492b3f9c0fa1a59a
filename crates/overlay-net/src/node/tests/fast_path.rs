//! Tests that traffic takes the fast path where it can, and the standard path everywhere else.

mod flow_cache;
mod inline;

use std::net::{Ipv4Addr, SocketAddrV4, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use swarm_wireguard::protocol::HOLD_TIME;

use super::harness::*;
use crate::fast_path::{Fallback, FastPathCounters, FastPathStatus};
use crate::kernel::netns::NetNs;
use crate::naming;
use crate::netlink::link::Links;
use crate::node::{NetConfig, NodeNet};
use crate::table::NetworkTable;

const DEADLINE: Duration = Duration::from_secs(30);
const ECHO_PORT: u16 = 81;
/// Number of round trips in a measurement. Probes add far fewer packets to the counters.
const ROUND_TRIPS: u64 = 200;

/// Two hosts on network 1: a client on the first, and a server behind a virtual IP on the second.
pub(super) struct Pair {
    pub cluster: TestCluster,
    pub client: NetNs,
    pub server: NetNs,
    encrypted: bool,
}

impl Pair {
    pub async fn new(cluster: TestCluster, encrypted: bool) -> Self {
        cluster.apply(1, &[(0, 10), (1, 20)], |table| configure(table, encrypted)).await;
        let client = cluster.create_container(0, 1, 10, vec![]).await;
        let server = cluster.create_container(1, 1, 20, vec![]).await;
        serve_echo(&server, ECHO_PORT).await;
        serve_udp(&server, 53, "server").await;
        Self { cluster, client, server, encrypted }
    }

    async fn unencrypted() -> Self {
        Self::new(TestCluster::new(2).await, false).await
    }

    pub fn table(&self, host: usize) -> NetworkTable {
        let mut table = self.cluster.table(1, host, &[(0, 10), (1, 20)]);
        configure(&mut table, self.encrypted);
        table
    }

    /// Returns the status of the path from `host` to the other one.
    pub async fn status(&self, host: usize) -> FastPathStatus {
        self.cluster.hosts[host].net.probe("net1").await.unwrap().paths.remove(0).fast_path
    }

    /// Makes round trips through the virtual IP, and returns whether all were answered.
    pub async fn exchange(&self) -> bool {
        let socket = connect_udp(&self.client, (address(1, 5), 53)).await;
        socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        let run = move || (0..ROUND_TRIPS).all(|_| udp_round_trip(&socket).is_ok());
        self.client.run(run).await.unwrap()
    }

    /// Waits until the counters of `host` rise with every packet in both directions.
    pub async fn wait_for_shortcut(&self, host: usize) {
        eventually("traffic takes the shortcut", async || {
            let before = self.status(host).await;
            let is_answered = self.exchange().await;
            let (Ok(before), Ok(after)) = (before, self.status(host).await) else { return false };
            let FastPathCounters { sent, received } = after;
            is_answered && (sent - before.sent).min(received - before.received) >= ROUND_TRIPS
        })
        .await;
    }

    /// Sends a megabyte to the server's address and to the virtual IP, and checks the echo.
    pub async fn echo_streams(&self) {
        for to in [address(1, 20), address(1, 5)] {
            let echo = move || echo_megabyte((to, ECHO_PORT).into());
            self.client.run(echo).await.unwrap().unwrap();
        }
    }

    /// Replaces the data plane of `host`, like a restart of its daemon.
    pub async fn restart(&mut self, host: usize, fast_path: bool) {
        let table = self.table(host);
        let host = &mut self.cluster.hosts[host];
        host.net = NodeNet::open(NetConfig { fast_path, ..host.config.clone() }).await.unwrap();
        host.net.apply(table).await.unwrap();
    }

    /// Makes the hosts' links compute and verify checksums and segment packets in software. A veth
    /// otherwise skips all of that, which hides wrong headers.
    pub async fn disable_offloads(&self) {
        for host in &self.cluster.hosts {
            run_command(&host.ns, "ethtool -K eth0 tx off rx off gro on").await;
        }
    }
}

fn configure(table: &mut NetworkTable, encrypted: bool) {
    table.encrypted = encrypted;
    table.vips = vec![vip(1, 5, &[20])];
}

pub(super) async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < DEADLINE, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn has_veth(pair: &Pair, host: usize) -> bool {
    let links = Links::open(&pair.cluster.hosts[host].ns).await.unwrap();
    links.find(&naming::shortcut("net1")).await.unwrap().is_some()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, ethtool"]
async fn shortcut_carries_traffic_with_and_without_offloads() {
    let pair = Pair::unencrypted().await;
    pair.wait_for_shortcut(0).await;
    pair.wait_for_shortcut(1).await;
    pair.echo_streams().await;

    pair.disable_offloads().await;
    pair.wait_for_shortcut(0).await;
    pair.echo_streams().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, ethtool"]
async fn nodes_with_and_without_fast_path_work_together() {
    let mut pair = Pair::unencrypted().await;
    pair.wait_for_shortcut(1).await;

    pair.restart(1, false).await;
    assert!(pair.exchange().await);
    assert_eq!(pair.status(1).await, Err(Fallback::Disabled));
    assert!(!has_veth(&pair, 1).await);
    pair.wait_for_shortcut(0).await;
    pair.echo_streams().await;
    pair.disable_offloads().await;
    pair.echo_streams().await;

    pair.restart(0, true).await;
    assert!(pair.exchange().await);
    pair.wait_for_shortcut(0).await;
}

/// Makes round trips while the server's daemon is replaced, first at once and then after a pause.
async fn assert_restarts_lose_nothing(mut pair: Pair) {
    for downtime in [Duration::ZERO, HOLD_TIME + Duration::from_secs(1)] {
        pair.wait_for_shortcut(0).await;
        pair.wait_for_shortcut(1).await;

        let socket = connect_udp(&pair.client, (address(1, 20), 53)).await;
        let (stop, stopped) = std::sync::mpsc::channel();
        let stream = std::thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(1)).is_err() {
                udp_round_trip(&socket).expect("no datagram should be lost");
            }
        });

        // The new data plane has no programs until a network is applied.
        let table = pair.table(1);
        let host = &mut pair.cluster.hosts[1];
        host.net = NodeNet::open(host.config.clone()).await.unwrap();
        tokio::time::sleep(downtime).await;
        host.net.apply(table).await.unwrap();
        host.net.set_inline_encryption(true).await;

        pair.wait_for_shortcut(1).await;
        pair.wait_for_shortcut(0).await;
        let _ = stop.send(());
        stream.join().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn restart_loses_no_datagram() {
    assert_restarts_lose_nothing(Pair::unencrypted().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn host_firewall_still_blocks_the_network() {
    let pair = Pair::unencrypted().await;
    let host = &pair.cluster.hosts[1].ns;

    for hook in ["input", "output"] {
        pair.wait_for_shortcut(0).await;
        let chain =
            format!("chain c {{ type filter hook {hook} priority 0; udp dport 4789 drop; }}");
        run_command(host, &format!("nft table ip admin {{ {chain}; }}")).await;
        eventually("the traffic stops", async || !pair.exchange().await).await;
        assert_eq!(pair.status(0).await, Err(Fallback::Unreachable));
        run_command(host, "nft delete table ip admin").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn broken_shortcut_falls_back_and_is_repaired() {
    let pair = Pair::unencrypted().await;
    let host = &pair.cluster.hosts[0];
    pair.wait_for_shortcut(0).await;

    run_command(&host.ns, &format!("ip link set {} down", naming::shortcut("net1"))).await;
    eventually("the standard path takes over", async || pair.exchange().await).await;
    assert_eq!(pair.status(0).await, Err(Fallback::ProbeLost));

    host.net.repair().await;
    pair.wait_for_shortcut(0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn shortcut_does_not_bypass_routing_rules_or_ipsec() {
    let pair = Pair::unencrypted().await;
    let host = &pair.cluster.hosts[0].ns;

    for command in [
        "ip link add vpn up type veth peer name other-end",
        "ip route add default dev vpn table 7",
        "ip rule add from 192.0.2.1 table 7",
    ] {
        run_command(host, command).await;
    }
    assert_eq!(pair.status(0).await, Err(Fallback::OtherRoute));
    run_command(host, "ip link delete vpn").await;

    run_command(host, "ip xfrm policy add dst 198.51.100.0/24 dir out action block").await;
    assert_eq!(pair.status(0).await, Err(Fallback::Ipsec));
    assert!(pair.exchange().await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn removed_node_loses_the_shortcut_at_once() {
    let pair = Pair::unencrypted().await;
    let listen = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 7777)).unwrap();
    let listener = pair.server.run(listen).await.unwrap();
    listener.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    let socket = connect_udp(&pair.client, SocketAddrV4::new(address(1, 20), 7777)).await;
    pair.wait_for_shortcut(1).await;

    pair.cluster.hosts[1].net.set_mesh(&Default::default()).await.unwrap();
    socket.send(b"?").unwrap();
    assert!(listener.recv(&mut [0; 8]).is_err());
    assert_eq!(pair.status(1).await, Err(Fallback::UnconfirmedPeer));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn tunnel_of_a_container_passes() {
    let pair = Pair::unencrypted().await;
    for (ns, number, remote) in [(&pair.client, 1, 20), (&pair.server, 2, 10)] {
        let vxlan = format!("type vxlan id 9 dstport 8472 remote 10.0.1.{remote} dev eth0");
        run_command(ns, &format!("ip link add nested up {vxlan}")).await;
        run_command(ns, &format!("ip address add 172.30.0.{number}/24 dev nested")).await;
    }

    pair.wait_for_shortcut(0).await;
    let echo = || echo_megabyte((Ipv4Addr::new(172, 30, 0, 2), ECHO_PORT).into());
    pair.client.run(echo).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn only_networks_that_can_use_it_get_a_veth() {
    let pair = Pair::unencrypted().await;
    let net = &pair.cluster.hosts[0].net;
    assert!(has_veth(&pair, 0).await);

    let alone = NetworkTable { peers: vec![], endpoints: vec![], vips: vec![], ..pair.table(0) };
    net.apply(alone).await.unwrap();
    assert!(!has_veth(&pair, 0).await);

    // The daemon calls these from its own tasks.
    let (net, table) = (net.clone(), pair.table(0));
    let join = async move {
        net.set_inline_encryption(false).await;
        net.apply(table).await.unwrap();
        assert!(net.repair().await.is_empty());
        net.probe("net1").await.unwrap()
    };
    assert!(tokio::spawn(join).await.unwrap().paths[0].fast_path.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn resolver_needs_nat_only_without_fast_path() {
    let resolver = (Ipv4Addr::new(127, 0, 0, 11), 53);
    let mut pair = Pair::unencrypted().await;

    for (number, fast_path) in [(30, true), (31, false)] {
        pair.restart(0, fast_path).await;
        let container = pair.cluster.create_container(0, 1, number, vec![]).await;
        assert_eq!(dump_ruleset(&container).await.contains("dnat"), !fast_path);

        // The container's own DNS server does not get the queries.
        serve_udp(&container, 53, "own server").await;
        let id = format!("c{number}");
        let (udp, tcp) = pair.cluster.hosts[0].net.open_resolver_sockets(&id).await.unwrap();
        udp.set_nonblocking(false).unwrap();
        udp.set_read_timeout(Some(TIMEOUT)).unwrap();

        let client = connect_udp(&container, resolver).await;
        client.send(b"query").unwrap();
        let (_, from) = udp.recv_from(&mut [0; 8]).unwrap();
        udp.send_to(b"answer", from).unwrap();
        assert_eq!(client.recv(&mut [0; 8]).unwrap(), 6);

        let stream = container.run(move || TcpStream::connect(resolver)).await.unwrap().unwrap();
        eventually("the resolver has a connection", async || tcp.accept().is_ok()).await;
        assert_eq!(stream.peer_addr().unwrap(), resolver.into());
    }
}
