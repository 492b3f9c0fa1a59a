//! A peer's endpoint and tunnels.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;

use super::configured_endpoint;
use super::tunnel::Tunnel;
use crate::counters::Counter;
use crate::protocol;

/// Another node in the mesh.
pub struct Peer {
    pub id: String,
    /// Data-path address.
    pub address: Ipv4Addr,
    /// Endpoint configured by the managers.
    configured: SocketAddr,
    /// Tunnels in order of key pair preference.
    pub tunnels: Vec<Arc<Tunnel>>,
    state: Arc<PeerState>,
}

/// Peer state that is preserved across reconfiguration.
struct PeerState {
    // Written when the peer's source address changes, and read once per batch.
    endpoint: Mutex<SocketAddr>,
    sent: Counter,
    received: Counter,
}

impl Peer {
    /// Creates a peer. Keeps the endpoint of `old` unless the configured address has changed.
    pub(super) fn new(
        desired: &protocol::Peer,
        tunnels: Vec<Arc<Tunnel>>,
        old: Option<&Peer>,
    ) -> Self {
        let configured = configured_endpoint(desired);
        let state = match old {
            Some(old) => old.state.clone(),
            None => Arc::new(PeerState {
                endpoint: Mutex::new(configured),
                sent: Counter::default(),
                received: Counter::default(),
            }),
        };

        let peer =
            Self { id: desired.id.clone(), address: desired.address, configured, tunnels, state };
        if old.is_some_and(|old| old.configured != configured) {
            peer.set_endpoint(configured);
        }
        peer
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

    /// Returns the endpoint configured by the managers.
    pub fn configured_endpoint(&self) -> SocketAddr {
        self.configured
    }

    /// Returns the current endpoint for outgoing packets.
    pub fn endpoint(&self) -> SocketAddr {
        *self.state.endpoint.lock()
    }

    /// Sets the endpoint to the source of an authenticated datagram.
    pub fn set_endpoint(&self, from: SocketAddr) {
        *self.state.endpoint.lock() = from;
    }

    pub fn sent(&self) -> &Counter {
        &self.state.sent
    }

    pub fn received(&self) -> &Counter {
        &self.state.received
    }

    pub fn status(&self) -> protocol::PeerStatus {
        let ready_tunnel = self.tunnels.iter().find(|tunnel| tunnel.is_ready());
        protocol::PeerStatus {
            endpoint: self.endpoint().to_string(),
            keys: ready_tunnel.map(|tunnel| (tunnel.local_key, tunnel.peer_key)),
            handshake_age: ready_tunnel
                .and_then(|tunnel| tunnel.lock().handshake_age())
                .map(|age| age.as_secs()),
            sent: self.state.sent.read(),
            received: self.state.received.read(),
        }
    }
}
