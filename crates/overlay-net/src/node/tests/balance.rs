//! Tests for load-balancing policies and idle timeouts.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use super::harness::*;
use crate::kernel::netns::NetNs;
use crate::netfilter::conntrack::{ConntrackTable, Flow};
use crate::table::{Balance, BalancePolicy, MAX_IDLE_SECS, NetworkTable};

/// Maximum time to wait for a conntrack entry to expire.
const TIMEOUT: Duration = Duration::from_secs(20);

fn with_balance(backends: &[u8], balance: Balance) -> impl Fn(&mut NetworkTable) {
    let service = crate::Vip { balance, ..vip(1, 5, backends) };
    move |table| table.vips = vec![service.clone()]
}

async fn collect_responses(from: &NetNs, count: usize) -> Vec<String> {
    let mut responses = vec![];
    for _ in 0..count {
        responses.push(request_tcp(from, (address(1, 5), 80)).await.unwrap());
    }
    responses
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn source_hash_pins_client_to_backend() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(0, 10), (0, 11), (1, 12), (0, 13), (0, 14), (0, 15), (1, 16)];
    let policy = |policy| Balance { policy, idle_timeout_secs: None };
    cluster.apply(1, &endpoints, with_balance(&[11, 12], policy(BalancePolicy::SourceHash))).await;
    let mut clients = vec![];
    for (host, last) in endpoints {
        let ns = cluster.create_container(host, 1, last, vec![]).await;
        if [11, 12].contains(&last) {
            serve_tcp(&ns, 80, &format!("{last}")).await;
        } else {
            clients.push(ns);
        }
    }
    let mut used = BTreeSet::new();
    for client in &clients {
        let responses: BTreeSet<String> = collect_responses(client, 10).await.into_iter().collect();
        assert_eq!(responses.len(), 1, "{responses:?} {}", dump_ruleset(client).await);
        used.extend(responses.iter().map(|response| response[..2].to_owned()));
    }
    assert_eq!(used.len(), 2, "clients should be spread across both backends");
    // The random policy uses both backends, but not in strict alternation.
    cluster.apply(1, &endpoints, with_balance(&[11, 12], policy(BalancePolicy::Random))).await;
    let responses = collect_responses(&clients[0], 60).await;
    let repeats = responses.windows(2).filter(|pair| pair[0] == pair[1]).count();
    assert!((1..59).contains(&repeats), "{repeats} of 59 responses repeated the previous backend");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn flow_deletion_spares_a_new_flow_from_the_same_client_port() {
    let cluster = TestCluster::new(2).await;
    cluster.apply(1, &[(0, 10), (1, 11), (1, 12)], |_| {}).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;
    for last in [11, 12] {
        let ns = cluster.create_container(1, 1, last, vec![]).await;
        serve_udp(&ns, 53, &format!("{last}")).await;
    }
    let socket = connect_udp(&client, (address(1, 5), 53)).await;
    let move_flow_to = async |last: u8| {
        let mut table = cluster.table(1, 0, &[(1, last)]);
        table.vips = vec![vip(1, 5, &[last])];
        cluster.hosts[0].net.apply(table).await.unwrap();
        assert_eq!(udp_round_trip(&socket).unwrap(), format!("{last} 10.0.1.10"));
    };
    move_flow_to(11).await;
    let ns = NetNs::open(&cluster.hosts[0].config.run_dir.join("net/network/net1")).unwrap();
    let conntrack = ConntrackTable::open(&ns).await.unwrap();
    // The flows have the same ID only if the kernel reuses the memory of the old one, so make
    // several attempts.
    for (old, new) in [(11, 12), (12, 11)].repeat(10) {
        let (listed, mut wait_listed) = tokio::sync::mpsc::unbounded_channel();
        let (replaced, wait_replaced) = std::sync::mpsc::channel::<()>();
        // Pause between the dump and the deletion until `replaced` is dropped.
        let deletion = conntrack.delete(move |flow| {
            flow.involves(address(1, old))
                && listed.send(()).is_ok()
                && wait_replaced.recv().is_err()
        });
        let replacement = async {
            wait_listed.recv().await.expect("the old flow should be listed");
            move_flow_to(new).await;
            drop(replaced);
        };
        let (deleted, ()) = tokio::join!(deletion, replacement);
        assert_eq!(deleted.unwrap(), 0, "the new flow should not be deleted");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn only_unanswered_flows_leave_an_unreachable_backend() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(0, 10), (1, 11), (1, 12)];
    cluster.apply(1, &endpoints, |table| table.vips = vec![vip(1, 5, &[11])]).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;

    // The first backend responds on port 53, and ignores the requests to port 54.
    let first = cluster.create_container(1, 1, 11, vec![]).await;
    serve_udp(&first, 53, "11").await;
    let _silent =
        first.run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 54))).await.unwrap().unwrap();
    let second = cluster.create_container(1, 1, 12, vec![]).await;
    serve_udp(&second, 53, "12").await;
    serve_udp(&second, 54, "12").await;

    let answered = connect_udp(&client, (address(1, 5), 53)).await;
    assert_eq!(udp_round_trip(&answered).unwrap(), "11 10.0.1.10");
    let unanswered = connect_udp(&client, (address(1, 5), 54)).await;
    udp_round_trip(&unanswered).expect_err("the first backend should not respond");

    let mut table = cluster.table(1, 0, &endpoints);
    table.vips = vec![vip(1, 5, &[12])];
    table.unreachable = BTreeSet::from([address(1, 11)]);
    cluster.hosts[0].net.apply(table).await.unwrap();

    assert_eq!(udp_round_trip(&unanswered).unwrap(), "12 10.0.1.10");
    assert_eq!(udp_round_trip(&answered).unwrap(), "11 10.0.1.10");
}

/// The daemon cannot help here. For example, the path to the backend works, but its node has not
/// yet learned the route to a client that has returned from a partition.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn retransmitted_syn_leaves_a_silent_backend() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(0, 10), (1, 11), (1, 12)];
    cluster.apply(1, &endpoints, |_| {}).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;

    let silent = cluster.create_container(1, 1, 11, vec![]).await;
    run_command(&silent, "nft add table ip loss").await;
    let chain = "nft add chain ip loss input { type filter hook input priority 0 ; policy drop ; }";
    run_command(&silent, chain).await;
    serve_echo(&cluster.create_container(1, 1, 12, vec![]).await, 80).await;

    // A service with an idle timeout has its own set of conntrack timeouts.
    for idle_timeout_secs in [None, Some(600)] {
        let balance = Balance { policy: BalancePolicy::RoundRobin, idle_timeout_secs };
        cluster.apply(1, &endpoints, with_balance(&[11, 12], balance)).await;

        // At least one of two connections selects the silent backend first.
        for _ in 0..2 {
            let to = (address(1, 5), 80).into();
            let stream = client.run(move || TcpStream::connect_timeout(&to, TIMEOUT)).await;
            echo_byte(&mut stream.unwrap().unwrap()).unwrap();
        }
    }
}

/// Counts the conntrack entries with source port `port` in the overlay network's namespace on
/// `host`.
async fn count_flows(host: &Host, port: u16) -> usize {
    let pin = host.config.run_dir.join("net/network/net1");
    let (sender, receiver) = std::sync::mpsc::channel();
    let network_ns = NetNs::open(&pin).unwrap();
    let record_port = move |flow: &Flow| {
        sender.send(flow.original.source_port).unwrap();
        false
    };
    ConntrackTable::open(&network_ns).await.unwrap().delete(record_port).await.unwrap();
    receiver.into_iter().filter(|source_port| *source_port == port).count()
}

async fn connect_and_wait_for_expiry(
    cluster: &TestCluster,
    from: &NetNs,
    to: Ipv4Addr,
) -> TcpStream {
    let open = move || {
        let mut stream = TcpStream::connect((to, 80)).unwrap();
        echo_byte(&mut stream).unwrap();
        stream
    };
    let stream = from.run(open).await.unwrap();
    let port = stream.local_addr().unwrap().port();
    let start = Instant::now();
    while count_flows(&cluster.hosts[0], port).await > 0 {
        assert!(start.elapsed() < TIMEOUT, "conntrack entry should expire");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stream
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn expired_connection_resets_on_client_write() {
    let cluster = TestCluster::new(2).await;
    let endpoints = [(0, 10), (1, 12)];
    let short_timeout = Balance { idle_timeout_secs: Some(1), ..Balance::default() };
    cluster.apply(1, &endpoints, with_balance(&[12], short_timeout)).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;
    serve_echo(&cluster.create_container(1, 1, 12, vec![]).await, 80).await;
    let mut stream = connect_and_wait_for_expiry(&cluster, &client, address(1, 5)).await;
    let reset = echo_byte(&mut stream).unwrap_err();
    assert_eq!(reset.kind(), ErrorKind::ConnectionReset, "{reset}");
    // Without a service idle timeout, `MAX_IDLE_SECS` applies.
    cluster.apply(1, &endpoints, with_balance(&[12], Balance::default())).await;
    let open = move || TcpStream::connect((address(1, 5), 80)).unwrap();
    let mut long_lived = client.run(open).await.unwrap();
    echo_byte(&mut long_lived).unwrap();
    let network_ns =
        NetNs::open(&cluster.hosts[0].config.run_dir.join("net/network/net1")).unwrap();
    let setting = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established";
    let timeout: u32 = network_ns
        .run(move || std::fs::read_to_string(setting).unwrap().trim().parse().unwrap())
        .await
        .unwrap();
    assert!(timeout >= 8100 && timeout == MAX_IDLE_SECS, "{timeout} s");
    assert_eq!(count_flows(&cluster.hosts[0], long_lived.local_addr().unwrap().port()).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn expired_connection_resets_on_server_write() {
    let cluster = TestCluster::new(2).await;
    let short_timeout = Balance { idle_timeout_secs: Some(1), ..Balance::default() };
    cluster.apply(1, &[(0, 10), (1, 12)], with_balance(&[12], short_timeout)).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;
    let server = cluster.create_container(1, 1, 12, vec![]).await;
    let listen = || std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)).unwrap();
    let listener = server.run(listen).await.unwrap();
    let accepted = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream.write_all(b"x").unwrap();
        stream
    });
    let stream = connect_and_wait_for_expiry(&cluster, &client, address(1, 5)).await;
    let mut server_stream = accepted.join().unwrap();
    server_stream.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
    server_stream.write_all(b"late").unwrap();
    let reset = server_stream.read(&mut [0]).unwrap_err();
    assert_eq!(reset.kind(), ErrorKind::ConnectionReset, "{reset}");
    drop(stream);
}
