//! The timer thread: handshakes, keepalives, handshake rate limits and the checks of routes. It
//! wakes once per second, and more often only while a check is in progress.

use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use super::Process;
use crate::frame::probe::{self, Probe};
use crate::mesh::route::{PREFERRED_RELAYS, Round};
use crate::mesh::{Mesh, OVERHEAD, Peer};

/// Timer interval. The timers of WireGuard have a resolution of one second, and handshakes are
/// limited per second.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Timer interval while a route is being checked.
const CHECK_TICK_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum interval between the checks of all routes that the failure of one causes.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// WireGuard message type for a handshake initiation.
const MESSAGE_HANDSHAKE_INIT: [u8; 4] = [1, 0, 0, 0];

/// Runs the timers until the process is stopped.
pub fn run(process: &Process) {
    process.timer_thread.get_or_init(thread::current);

    let mut next_tick = Instant::now() + TICK_INTERVAL;
    let mut next_recheck = Instant::now();
    while !process.is_stopped() {
        let now = Instant::now();
        let is_tick = now >= next_tick;
        if is_tick {
            next_tick = now + TICK_INTERVAL;
        }

        let mesh = process.config().mesh.clone();
        if let Some(socket) = process.socket() {
            let timers = Timers::new(&mesh, &socket);
            if is_tick {
                timers.update_tunnels();
            }

            // The cause of a failure may be on this side, and then affects the relays too.
            let has_started_search = timers.check_routes(now);
            if has_started_search && now >= next_recheck {
                next_recheck = now + RECHECK_INTERVAL;
                mesh.recheck_routes();
            }
        }
        process.paths.publish(mesh.paths());

        // Traffic keeps unparking the thread, so only `sleep` limits the rate of a busy one.
        if mesh.peers().any(|peer| peer.routes().is_checking()) {
            thread::sleep(CHECK_TICK_INTERVAL);
        } else {
            thread::park_timeout(next_tick.saturating_duration_since(Instant::now()));
        }
    }
}

/// Sends the messages that are not caused by a packet.
pub(super) struct Timers<'a> {
    mesh: &'a Mesh,
    socket: &'a UdpSocket,
    relays: Vec<SocketAddr>,
}

impl<'a> Timers<'a> {
    pub fn new(mesh: &'a Mesh, socket: &'a UdpSocket) -> Self {
        Self { mesh, socket, relays: mesh.relay_addresses() }
    }

    /// Starts handshakes on the tunnels that have no session yet.
    pub fn start_handshakes(&self) {
        let mut out = [0; OVERHEAD];
        for peer in self.mesh.peers() {
            for tunnel in peer.tunnels.iter().filter(|tunnel| !tunnel.is_ready()) {
                if let Some(message) = tunnel.lock().start_handshake(&mut out) {
                    self.send(peer, message);
                }
            }
        }

        // The peer may not know this node's key yet, and cannot start the handshake if this node is
        // behind NAT. A check repeats it sooner than WireGuard would, which matters for relays.
        for peer in self.mesh.peers().take(PREFERRED_RELAYS) {
            if peer.best_tunnel().is_some_and(|tunnel| !tunnel.is_ready()) {
                peer.routes().request_check();
            }
        }
    }

    fn update_tunnels(&self) {
        let mut out = [0; OVERHEAD];
        for peer in self.mesh.peers() {
            for tunnel in &peer.tunnels {
                if let Some(message) = tunnel.lock().update_timers(&mut out) {
                    self.send(peer, message);
                }
            }
        }
        self.mesh.reset_rate_limits();
    }

    /// Sends the probes that are due. Returns whether a route has just failed.
    fn check_routes(&self, now: Instant) -> bool {
        let mut has_started_search = false;
        for peer in self.mesh.peers() {
            let has_session = peer.tunnels.iter().any(|tunnel| tunnel.is_ready());
            let round = peer.routes().poll(now, has_session, &self.relays);
            if let Some(round) = round {
                has_started_search |= round.starts_search;
                self.send_round(peer, &round);
            }
        }
        has_started_search
    }

    fn send_round(&self, peer: &Peer, round: &Round) {
        let mut out = [0; probe::LEN + OVERHEAD];

        if let Some(tunnel) = peer.best_tunnel().filter(|tunnel| tunnel.is_ready()) {
            for &(id, route) in &round.probes {
                let probe = Probe::Ping(id).to_bytes();
                if let Some(message) = tunnel.lock().encrypt(&probe, &mut out) {
                    peer.send(self.socket, route, message);
                }
            }
        }

        if round.needs_handshake {
            for tunnel in &peer.tunnels {
                if let Some(message) = tunnel.lock().restart_handshake(&mut out) {
                    self.send(peer, message);
                }
            }
        }
    }

    /// Sends a handshake or a keepalive. Lost messages are retransmitted later.
    fn send(&self, peer: &Peer, packet: &[u8]) {
        let routes = if packet.starts_with(&MESSAGE_HANDSHAKE_INIT) {
            peer.routes().for_handshake(&self.relays)
        } else {
            Vec::from_iter(peer.routes().current())
        };

        for route in routes {
            peer.send(self.socket, route, packet);
        }
    }
}
