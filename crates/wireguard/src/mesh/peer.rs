//! Another node: its address, and the tunnels to it.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;

use super::configured_endpoint;
use super::tunnel::Tunnel;
use crate::counters::Counter;
use crate::protocol;

/// Another node.
pub struct Peer {
    pub id: String,
    /// Data-path address.
    pub address: Ipv4Addr,
    configured: SocketAddr,
    /// The tunnel of the best key pair comes first.
    pub tunnels: Vec<Arc<Tunnel>>,
    state: Arc<PeerState>,
}

/// What stays when the configuration changes.
struct PeerState {
    // Written when the node sends from another address, read once per batch.
    endpoint: Mutex<SocketAddr>,
    sent: Counter,
    received: Counter,
}

impl Peer {
    /// Takes over the endpoint of `old`, unless the managers know another address now.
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

    /// The tunnel of these keys.
    pub(super) fn tunnel(&self, pair: &protocol::KeyPair) -> Option<Arc<Tunnel>> {
        self.tunnels.iter().find(|tunnel| tunnel.has_keys(pair)).cloned()
    }

    /// The tunnel to send by: the first one that has a session, or the first one if none has.
    pub fn best_tunnel(&self) -> Option<&Arc<Tunnel>> {
        self.tunnels.iter().find(|tunnel| tunnel.is_ready()).or(self.tunnels.first())
    }

    /// The address and port at which the node receives, according to the managers.
    pub fn configured(&self) -> SocketAddr {
        self.configured
    }

    /// The address and port to send to.
    pub fn endpoint(&self) -> SocketAddr {
        *self.state.endpoint.lock()
    }

    /// Sets the endpoint to the source of an authentic datagram.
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
        let ready = self.tunnels.iter().find(|tunnel| tunnel.is_ready());
        protocol::PeerStatus {
            endpoint: self.endpoint().to_string(),
            keys: ready.map(|tunnel| (tunnel.own, tunnel.peer)),
            handshake_age: ready
                .and_then(|tunnel| tunnel.session().handshake_age())
                .map(|age| age.as_secs()),
            sent: self.state.sent.read(),
            received: self.state.received.read(),
        }
    }
}
