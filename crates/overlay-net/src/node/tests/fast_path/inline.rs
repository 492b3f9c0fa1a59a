//! Tests of inline encryption between two hosts.

mod host_links;
mod path_selection;

use std::collections::BTreeSet;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket, sockopt,
};

use super::*;
use crate::kernel::capture::Capture;
use crate::node::tests::spoofing::send_spoofed;

/// The offset of the UDP payload in a frame.
const PAYLOAD: usize = 42;

pub(super) async fn encrypted_pair() -> Pair {
    encrypted_pair_among(2).await
}

async fn encrypted_pair_among(host_count: usize) -> Pair {
    let cluster = TestCluster::new(host_count).await;
    cluster.start_tunnels().await;
    for host in &cluster.hosts {
        host.net.set_inline_encryption(true).await;
    }
    Pair::new(cluster, true).await
}

/// Records the frames on the links of the second host.
struct Wire(OwnedFd);

impl Wire {
    async fn tap(pair: &Pair) -> Self {
        let (family, flags) = (AddressFamily::Packet, SockFlag::SOCK_CLOEXEC);
        let open = move || socket(family, SockType::Raw, flags, SockProtocol::EthAll).unwrap();
        let socket = pair.cluster.hosts[1].ns.run(open).await.unwrap();
        setsockopt(&socket, sockopt::RcvBufForce, &(64 << 20)).unwrap();
        Self(socket)
    }

    /// Returns the inline messages from the first host since the last call.
    fn messages(&self) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        let mut frame = [0; 2000];
        while let Ok(length) = recv(self.0.as_raw_fd(), &mut frame, MsgFlags::MSG_DONTWAIT) {
            let is_from_first = frame[26..30] == underlay_address(0).octets();
            if is_from_first && frame[PAYLOAD..length.max(PAYLOAD)].starts_with(&[5, 0, 0, 0]) {
                messages.push(frame[PAYLOAD..length].to_vec());
            }
        }
        messages
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, ethtool"]
async fn carries_traffic_without_plaintext_on_the_wire() {
    let pair = encrypted_pair().await;
    let capture = pair.cluster.bridge_ns.run(|| Capture::start(b"server 10.0.1.10")).await;
    let capture = capture.unwrap().unwrap();

    pair.wait_for_shortcut(0).await;
    pair.echo_streams().await;
    pair.disable_offloads().await;
    pair.wait_for_shortcut(1).await;
    pair.echo_streams().await;

    let captured = capture.finish();
    assert!(captured.frames > 0 && captured.frames_with_marker == 0, "{captured:?}");
    let report = pair.cluster.hosts[0].net.probe("net1").await.unwrap();
    assert_eq!((report.plaintext_packets, report.paths[0].accepts_spoofed), (0, false));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn only_an_unencrypted_network_accepts_plaintext_from_the_address_of_a_peer() {
    for pair in [Pair::unencrypted().await, encrypted_pair().await] {
        let listen = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 7777)).unwrap();
        let listener = pair.server.run(listen).await.unwrap();
        listener.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        let attacker = &pair.cluster.client;
        let chain = "chain c { type filter hook postrouting priority 0; ip saddr set 192.0.2.1; }";
        run_command(attacker, &format!("nft table ip spoof {{ {chain}; }}")).await;

        pair.wait_for_shortcut(1).await;
        send_spoofed(attacker, underlay_address(1)).await;
        assert_eq!(listener.recv(&mut [0; 8]).is_ok(), !pair.encrypted);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn is_used_only_if_both_nodes_have_it() {
    let pair = encrypted_pair().await;
    pair.wait_for_shortcut(0).await;

    pair.cluster.hosts[1].net.set_inline_encryption(false).await;
    assert!(pair.exchange().await);
    assert_eq!(pair.status(0).await, Err(Fallback::KeyRefused));
    assert_eq!(pair.status(1).await, Err(Fallback::Encrypted));
    assert!(!has_veth(&pair, 1).await);

    pair.cluster.hosts[1].net.set_inline_encryption(true).await;
    pair.wait_for_shortcut(0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn key_and_counter_never_repeat_across_rotations_and_restarts() {
    let mut pair = encrypted_pair().await;
    let wire = Wire::tap(&pair).await;
    let mut nonces = BTreeSet::new();
    let mut earlier_keys = BTreeSet::new();

    for restarted in [0, 1, 0] {
        let mut keys = BTreeSet::new();
        eventually("the key has been replaced twice", async || {
            pair.exchange().await;
            for message in wire.messages() {
                assert!(nonces.insert(message[4..16].to_vec()), "index and counter were repeated");
                keys.insert(message[4..8].to_vec());
            }
            keys.difference(&earlier_keys).count() > 2
        })
        .await;
        earlier_keys.append(&mut keys);

        // Nothing is stored, so the next daemon cannot tell a restart from a crash.
        pair.restart(restarted, true).await;
        pair.cluster.hosts[restarted].net.set_inline_encryption(true).await;
    }
    pair.wait_for_shortcut(0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn replays_and_removed_nodes_are_dropped() {
    let pair = encrypted_pair().await;
    let listen = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 7777)).unwrap();
    let listener = pair.server.run(listen).await.unwrap();
    listener.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    let is_delivered = || listener.recv(&mut [0; 8]).is_ok();
    let socket = connect_udp(&pair.client, (address(1, 20), 7777)).await;
    let attacker = connect_udp(&pair.cluster.client, (underlay_address(1), 4790)).await;
    let wire = Wire::tap(&pair).await;

    // Returns a message that the second host has not seen, because a rule has changed its port.
    let intercept = async || {
        let bridge = &pair.cluster.bridge_ns;
        let chain = "chain c { type filter hook forward priority 0; \
                     udp dport 4790 udp length 88 udp dport set 9; }";
        let mut found = None;
        run_command(bridge, &format!("nft table bridge tap {{ {chain}; }}")).await;
        eventually("a message is intercepted", async || {
            socket.send(b"?").unwrap();
            let is_missing = !is_delivered();
            found = wire.messages().into_iter().rfind(|message| message.len() == 80);
            is_missing && found.is_some()
        })
        .await;
        run_command(bridge, "nft delete table bridge tap").await;
        found.unwrap()
    };

    let message = intercept().await;
    attacker.send(&message).unwrap();
    assert!(is_delivered());
    attacker.send(&message).unwrap();
    assert!(!is_delivered(), "a replay should be dropped");

    // A new node takes the address of the removed one.
    let message = intercept().await;
    let mut table = pair.table(1);
    table.peers[0].id = "successor".to_owned();
    pair.cluster.hosts[1].net.apply(table).await.unwrap();
    attacker.send(&message).unwrap();
    assert!(!is_delivered(), "the key of a removed node should be gone");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn restart_loses_no_datagram() {
    assert_restarts_lose_nothing(encrypted_pair().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn keys_of_an_exited_daemon_accept_no_replay_and_expire() {
    let mut pair = encrypted_pair().await;
    let listen = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 7777)).unwrap();
    let listener = pair.server.run(listen).await.unwrap();
    listener.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    let is_delivered = || listener.recv(&mut [0; 8]).is_ok();
    let socket = connect_udp(&pair.client, (address(1, 20), 7777)).await;
    let attacker = connect_udp(&pair.cluster.client, (underlay_address(1), 4790)).await;
    let wire = Wire::tap(&pair).await;

    // The second host does not see these messages, because the rule changes their port.
    let chain = "chain c { type filter hook forward priority 0; \
                 ip saddr 192.0.2.1 udp dport 4790 udp length 104 udp dport set 9; }";
    run_command(&pair.cluster.bridge_ns, &format!("nft table bridge tap {{ {chain}; }}")).await;
    let mut messages = Vec::new();
    eventually("two messages are intercepted", async || {
        socket.send(&[0; 16]).unwrap();
        messages.extend(wire.messages().into_iter().filter(|message| message.len() == 96));
        messages.len() >= 2
    })
    .await;
    while is_delivered() {}

    pair.restart(1, true).await;
    attacker.send(&messages[0]).unwrap();
    assert!(is_delivered());
    attacker.send(&messages[0]).unwrap();
    assert!(!is_delivered(), "a replay should be dropped");

    // A message reaches the host's IP stack only if no program has its key.
    let host = &pair.cluster.hosts[1].ns;
    let chain = "chain c { type filter hook prerouting priority -400; \
                 ip saddr 192.0.2.100 udp dport set 7777; }";
    run_command(host, &format!("nft table ip tap {{ {chain}; }}")).await;
    let on_host = host.run(listen).await.unwrap();
    on_host.set_nonblocking(true).unwrap();
    eventually("the key is gone", async || {
        attacker.send(&messages[0]).unwrap();
        on_host.recv(&mut [0; 8]).is_ok()
    })
    .await;
    attacker.send(&messages[1]).unwrap();
    assert!(!is_delivered(), "an expired key should open no message");
}
