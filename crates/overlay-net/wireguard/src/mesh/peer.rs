//! A peer's routes and tunnels.

use std::net::UdpSocket;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::route::{Route, Routes};
use super::tunnel::Tunnel;
use crate::counters::Counter;
use crate::relay::{Hop, Tag};
use crate::{protocol, udp};

/// Another node in the mesh.
pub struct Peer {
    pub id: String,
    pub tag: Tag,
    /// Tunnels in order of key pair preference.
    pub tunnels: Vec<Arc<Tunnel>>,
    state: Arc<PeerState>,
}

/// Peer state that is preserved across reconfiguration.
struct PeerState {
    // Locked once per batch of packets. No other lock is taken while it is held.
    routes: Mutex<Routes>,
    sent: Counter,
    received: Counter,
}

impl Peer {
    /// Creates a peer that keeps the routes and counters of `old`.
    pub(super) fn new(
        desired: &protocol::Peer,
        tunnels: Vec<Arc<Tunnel>>,
        old: Option<&Peer>,
    ) -> Self {
        let state = match old {
            Some(old) => old.state.clone(),
            None => Arc::new(PeerState {
                routes: Mutex::new(Routes::new(desired.endpoints.clone())),
                sent: Counter::default(),
                received: Counter::default(),
            }),
        };
        state.routes.lock().set_endpoints(&desired.endpoints);

        Self { id: desired.id.clone(), tag: Tag::of(&desired.id), tunnels, state }
    }

    /// Returns the tunnel for a key pair.
    pub(super) fn tunnel(&self, pair: &protocol::KeyPair) -> Option<Arc<Tunnel>> {
        self.tunnels.iter().find(|tunnel| tunnel.has_keys(pair)).cloned()
    }

    /// Returns the tunnel to send on: the first with an established session, or otherwise the first
    /// tunnel.
    pub fn best_tunnel(&self) -> Option<&Arc<Tunnel>> {
        self.tunnels.iter().find(|tunnel| tunnel.is_ready()).or(self.tunnels.first())
    }

    pub fn routes(&self) -> MutexGuard<'_, Routes> {
        self.state.routes.lock()
    }

    /// Sends one WireGuard message on `route`. A failure is equivalent to packet loss.
    pub fn send(&self, socket: &UdpSocket, route: Route, message: &[u8]) {
        let mut datagram = message.to_vec();
        if route.is_relayed {
            Hop::ToRelay(self.tag).mark(&mut datagram);
        }
        udp::send(socket, route.address, &datagram, datagram.len());
    }

    pub fn sent(&self) -> &Counter {
        &self.state.sent
    }

    pub fn received(&self) -> &Counter {
        &self.state.received
    }

    pub fn status(&self) -> protocol::PeerStatus {
        let ready_tunnel = self.tunnels.iter().find(|tunnel| tunnel.is_ready());
        let route = self.routes().current();
        protocol::PeerStatus {
            endpoint: route.map(|route| route.address.to_string()).unwrap_or_default(),
            keys: ready_tunnel.map(|tunnel| (tunnel.local_key, tunnel.peer_key)),
            handshake_age: ready_tunnel
                .and_then(|tunnel| tunnel.lock().handshake_age())
                .map(|age| age.as_secs()),
            sent: self.state.sent.read(),
            received: self.state.received.read(),
        }
    }
}
