//! Tunnel timers for handshakes, keepalives and handshake rate limits.

use std::net::UdpSocket;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::Process;
use crate::mesh::{OVERHEAD, Peer};
use crate::udp;

/// Timer interval. The timers of WireGuard have a resolution of one second, and handshakes are
/// limited per second.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// WireGuard message type for a handshake initiation.
const MESSAGE_HANDSHAKE_INIT: [u8; 4] = [1, 0, 0, 0];

/// Runs the timers until the process is stopped.
pub fn run(process: &Arc<Process>) {
    while !process.is_stopped() {
        thread::sleep(TICK_INTERVAL);

        let config = process.config();
        for peer in config.mesh.peers() {
            update_peer_timers(process, peer);
        }
        config.mesh.reset_rate_limits();
    }
}

fn update_peer_timers(process: &Process, peer: &Peer) {
    let Some(socket) = process.socket() else { return };
    let mut out = [0; OVERHEAD];
    for tunnel in &peer.tunnels {
        if let Some(bytes) = tunnel.lock().update_timers(&mut out) {
            send(&socket, peer, bytes);
        }
    }
}

/// Starts handshakes on the tunnels that have no session yet.
pub fn start_handshakes(process: &Process, peer: &Peer) {
    let Some(socket) = process.socket() else { return };
    let mut out = [0; OVERHEAD];
    for tunnel in peer.tunnels.iter().filter(|tunnel| !tunnel.is_ready()) {
        if let Some(bytes) = tunnel.lock().start_handshake(&mut out) {
            send(&socket, peer, bytes);
        }
    }
}

/// Sends a message to the peer's most recent endpoint. Handshakes are also sent to the configured
/// endpoint, because the most recent one may be an expired NAT mapping. Lost messages are
/// retransmitted later.
fn send(socket: &UdpSocket, peer: &Peer, bytes: &[u8]) {
    let endpoint = peer.endpoint();
    udp::send(socket, endpoint, bytes, bytes.len());

    let configured = peer.configured_endpoint();
    if endpoint != configured && bytes.starts_with(&MESSAGE_HANDSHAKE_INIT) {
        udp::send(socket, configured, bytes, bytes.len());
    }
}
