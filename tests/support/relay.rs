//! A relay that loses and delays some of the packets that other nodes send to a node's encrypted networks. Kernels for tests
//! often lack netem, which would do the same.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::cluster::Cluster;

/// The port of encrypted networks.
const MESH_PORT: u16 = 4790;
/// The port of the relay.
const RELAY_PORT: u16 = 47900;
/// One of this many datagrams is lost.
const DROP_EVERY: usize = 200;
/// One of this many datagrams is delayed.
const DELAY_EVERY: usize = 50;
/// Number of datagrams that are sent before a delayed one.
const REORDER_DISTANCE: usize = 7;
/// How long a delayed datagram waits at most.
const MAX_DELAY: Duration = Duration::from_millis(5);

/// A relay between two nodes.
pub struct Relay<'c> {
    cluster: &'c Cluster,
    node: String,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<usize>>,
}

impl<'c> Relay<'c> {
    /// Starts the relay for packets to `node`.
    pub fn start(cluster: &'c Cluster, node: &str) -> Self {
        let bind = || {
            let front =
                UdpSocket::bind((Ipv4Addr::UNSPECIFIED, RELAY_PORT)).expect("the relay's port");
            let back = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
            back.connect((Ipv4Addr::LOCALHOST, MESH_PORT)).expect("connect");
            [front, back].map(Arc::new)
        };
        let [front, back] = cluster.lab().in_network(node, bind).expect("the host is up");
        // Connection tracking is off, so that a change of the rules applies to the next datagram.
        let rules = format!(
            "table ip relay {{
                chain in {{ type filter hook prerouting priority raw;
                    iifname eth0 udp dport {MESH_PORT} udp dport set {RELAY_PORT} notrack; }}
                chain out {{ type filter hook output priority raw;
                    oifname eth0 udp sport {RELAY_PORT} udp sport set {MESH_PORT} notrack; }}
            }}"
        );
        cluster.on_host(node, &format!("nft '{rules}'")).ok();
        let (stop, peer) = (Arc::new(AtomicBool::new(false)), Arc::new(OnceLock::new()));
        let (peer_addr, inward) = (peer.clone(), back.clone());
        let to_node = move |from: SocketAddr, datagram: &[u8]| {
            peer_addr.get_or_init(|| from);
            // This datagram counts as lost too.
            let _ = inward.send(datagram);
        };
        let outward = front.clone();
        let to_peer = move |_: SocketAddr, datagram: &[u8]| {
            if let Some(peer) = peer.get() {
                let _ = outward.send_to(datagram, peer);
            }
        };
        let threads =
            vec![forward(front, stop.clone(), to_node), forward(back, stop.clone(), to_peer)];
        Self { cluster, node: node.to_owned(), stop, threads }
    }

    /// Removes the relay. Returns the number of datagrams that it has forwarded.
    pub fn remove(mut self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        let relayed =
            self.threads.drain(..).map(|thread| thread.join().expect("a way of the relay")).sum();
        self.cluster.on_host(&self.node, "nft delete table ip relay").ok();
        relayed
    }
}

impl Drop for Relay<'_> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Forwards datagrams from `from`, with losses and delays.
fn forward(
    socket: Arc<UdpSocket>,
    stop: Arc<AtomicBool>,
    send: impl Fn(SocketAddr, &[u8]) + Send + 'static,
) -> JoinHandle<usize> {
    socket.set_read_timeout(Some(MAX_DELAY)).expect("a timeout");
    std::thread::spawn(move || {
        let (mut datagram, mut count, mut delayed) = (vec![0; 65_536], 0, None);
        while !stop.load(Ordering::Relaxed) {
            let received = socket.recv_from(&mut datagram);
            let is_due = |(position, ..): &(usize, _, _)| {
                received.is_err() || count >= position + REORDER_DISTANCE
            };
            if let Some((_, sender, pending)) = delayed.take_if(|pending| is_due(pending)) {
                let pending: Vec<u8> = pending;
                send(sender, &pending);
            }
            let Ok((length, sender)) = received else { continue };
            count += 1;
            match datagram.get(..length).unwrap_or_default() {
                _ if count % DROP_EVERY == 0 => {}
                payload if count % DELAY_EVERY == 0 && delayed.is_none() => {
                    delayed = Some((count, sender, payload.to_vec()));
                }
                payload => send(sender, payload),
            }
        }
        count
    })
}
