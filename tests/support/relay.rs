//! UDP relay that drops and reorders some of the packets sent to a node's encrypted networks. Used
//! instead of netem, which test kernels often do not include.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::cluster::Cluster;

/// UDP port used by encrypted networks.
const MESH_PORT: u16 = 4790;
/// UDP port the relay listens on.
const RELAY_PORT: u16 = 47900;
/// Every Nth datagram is dropped.
const DROP_EVERY: usize = 200;
/// Every Nth datagram is delayed.
const DELAY_EVERY: usize = 50;
/// Number of datagrams forwarded ahead of a delayed datagram.
const REORDER_DISTANCE: usize = 7;
/// Idle time after which a delayed datagram is forwarded.
const MAX_DELAY: Duration = Duration::from_millis(5);

/// A lossy relay between two nodes.
pub struct Relay<'c> {
    cluster: &'c Cluster,
    node: String,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<usize>>,
}

impl<'c> Relay<'c> {
    /// Starts relaying packets addressed to `node`.
    pub fn start(cluster: &'c Cluster, node: &str) -> Self {
        let bind = || {
            let peer_socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, RELAY_PORT))
                .expect("failed to bind relay port");
            let node_socket =
                UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("failed to bind loopback port");
            node_socket.connect((Ipv4Addr::LOCALHOST, MESH_PORT)).expect("failed to connect");
            [peer_socket, node_socket].map(Arc::new)
        };
        let [peer_socket, node_socket] =
            cluster.lab().run_in_netns(node, bind).expect("host should be up");

        // Disable connection tracking so that rule changes take effect with the next datagram.
        let rules = format!(
            "table ip relay {{
                chain in {{ type filter hook prerouting priority raw;
                    iifname eth0 udp dport {MESH_PORT} udp dport set {RELAY_PORT} notrack; }}
                chain out {{ type filter hook output priority raw;
                    oifname eth0 udp sport {RELAY_PORT} udp sport set {MESH_PORT} notrack; }}
            }}"
        );
        cluster.run_on_host(node, &format!("nft '{rules}'")).ok();

        let stop = Arc::new(AtomicBool::new(false));
        // The address of the peer is known once its first datagram has arrived.
        let peer = Arc::new(OnceLock::new());
        let peer_addr = peer.clone();
        let inward = node_socket.clone();
        let to_node = move |from: SocketAddr, datagram: &[u8]| {
            peer_addr.get_or_init(|| from);
            // A failed send is equivalent to packet loss.
            let _ = inward.send(datagram);
        };
        let outward = peer_socket.clone();
        let to_peer = move |_: SocketAddr, datagram: &[u8]| {
            if let Some(peer) = peer.get() {
                let _ = outward.send_to(datagram, peer);
            }
        };

        let threads = vec![
            spawn_forwarder(peer_socket, stop.clone(), to_node),
            spawn_forwarder(node_socket, stop.clone(), to_peer),
        ];
        Self { cluster, node: node.to_owned(), stop, threads }
    }

    /// Stops the relay and returns the number of relayed datagrams.
    pub fn stop(mut self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        let relayed = self
            .threads
            .drain(..)
            .map(|thread| thread.join().expect("relay thread panicked"))
            .sum();
        self.cluster.run_on_host(&self.node, "nft delete table ip relay").ok();
        relayed
    }
}

impl Drop for Relay<'_> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// A datagram that is held back so that later ones overtake it.
struct Delayed {
    /// Its number among the received datagrams.
    position: usize,
    sender: SocketAddr,
    payload: Vec<u8>,
}

/// Spawns a thread that forwards datagrams from `socket`, dropping and delaying some of them.
fn spawn_forwarder(
    socket: Arc<UdpSocket>,
    stop: Arc<AtomicBool>,
    send: impl Fn(SocketAddr, &[u8]) + Send + 'static,
) -> JoinHandle<usize> {
    socket.set_read_timeout(Some(MAX_DELAY)).expect("failed to set read timeout");
    std::thread::spawn(move || {
        let mut datagram = vec![0; 65_536];
        let mut count = 0;
        let mut delayed: Option<Delayed> = None;

        while !stop.load(Ordering::Relaxed) {
            let received = socket.recv_from(&mut datagram);

            // After a timeout, no further datagrams may come to overtake the delayed one.
            let is_idle = received.is_err();
            if let Some(due) =
                delayed.take_if(|held| is_idle || count >= held.position + REORDER_DISTANCE)
            {
                send(due.sender, &due.payload);
            }

            let Ok((length, sender)) = received else { continue };
            count += 1;
            match datagram.get(..length).unwrap_or_default() {
                _ if count % DROP_EVERY == 0 => {}
                payload if count % DELAY_EVERY == 0 && delayed.is_none() => {
                    delayed = Some(Delayed { position: count, sender, payload: payload.to_vec() });
                }
                payload => send(sender, payload),
            }
        }
        count
    })
}
