//! The other nodes and the WireGuard tunnels to them. A changed configuration keeps the sessions of all key pairs that stay.
//! While there are several key pairs for a node, packets go by the best one that has a session, so no packet is lost when keys
//! are rotated.

mod peer;
mod tunnel;

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519::{PublicKey as X25519PublicKey, StaticSecret};

pub use self::peer::Peer;
pub use self::tunnel::{Decrypted, OVERHEAD, Session, Tunnel};
use crate::key::{PrivateKey, PublicKey};
use crate::protocol;

/// Number of handshakes a second above which a sender must prove that it has its address.
const HANDSHAKES_PER_SECOND: u64 = 200;
/// Indexes of tunnels have 24 bits: boringtun uses the lowest 8 of 32.
const MAX_INDEX: u32 = (1 << 24) - 1;

/// One of this node's own keys.
pub struct LocalKey {
    pub public: PublicKey,
    secret: StaticSecret,
    x25519_public: X25519PublicKey,
    /// Limits handshakes before anything costly is done with them.
    limiter: RateLimiter,
    /// The limiter that boringtun checks once more. It never refuses anything.
    unlimited: Arc<RateLimiter>,
}

/// The tunnels of this node. Immutable: a new configuration makes a new one.
#[derive(Default)]
pub struct Mesh {
    pub digest: u64,
    pub port: u16,
    pub address: Option<Ipv4Addr>,
    pub vxlan_port: u16,
    keys: Vec<Arc<LocalKey>>,
    /// By node id. Nodes tell their addresses themselves, so an address does not identify a node.
    peers: HashMap<String, Arc<Peer>>,
    /// By index.
    tunnels: HashMap<u32, (Arc<Peer>, Arc<Tunnel>)>,
}

/// Where a datagram belongs.
pub enum Incoming {
    /// To this tunnel.
    Tunnel(Arc<Peer>, Arc<Tunnel>),
    /// It is a handshake, and there are very many. This reply makes the sender prove that it has its address.
    Cookie(Vec<u8>),
    /// To no tunnel.
    Unknown,
}

impl Mesh {
    /// The mesh of a new configuration, which takes over tunnels from this one. `index` numbers new tunnels.
    pub fn reconfigured(&self, desired: &protocol::Mesh, mut index: impl FnMut() -> u32) -> Self {
        let keys: Vec<_> = desired.keys.iter().map(|key| self.local_key(key)).collect();
        let mut mesh = Self {
            digest: protocol::digest(desired),
            port: desired.port,
            address: Some(desired.address),
            vxlan_port: desired.vxlan_port,
            keys,
            ..Self::default()
        };
        for peer in &desired.peers {
            let old = self.peers.get(&peer.id);
            let tunnels = peer.key_pairs.iter().filter_map(|pair| {
                let existing = old.and_then(|p| p.tunnel(pair));
                existing.or_else(|| {
                    let key = mesh.keys.iter().find(|key| key.public == pair.local)?;
                    Some(Arc::new(Tunnel::new(key, pair, index() & MAX_INDEX)))
                })
            });
            let peer = Arc::new(Peer::new(peer, tunnels.collect(), old.map(|p| &**p)));
            for tunnel in &peer.tunnels {
                mesh.tunnels.insert(tunnel.index, (peer.clone(), tunnel.clone()));
            }
            mesh.peers.insert(peer.id.clone(), peer);
        }
        mesh
    }

    /// All other nodes.
    pub fn peers(&self) -> impl Iterator<Item = &Arc<Peer>> {
        self.peers.values()
    }

    /// The node with this id.
    pub fn peer(&self, id: &str) -> Option<&Arc<Peer>> {
        self.peers.get(id)
    }

    /// Begins a new second of the limits for handshakes.
    pub fn reset_limits(&self) {
        for key in &self.keys {
            key.limiter.reset_count();
            key.unlimited.reset_count();
        }
    }

    /// Finds the tunnel that a datagram belongs to.
    pub fn incoming(&self, datagram: &[u8], from: SocketAddr) -> Incoming {
        let index = match Tunn::parse_incoming_packet(datagram) {
            Ok(Packet::PacketData(p)) => p.receiver_idx,
            Ok(Packet::HandshakeResponse(p)) => p.receiver_idx,
            Ok(Packet::PacketCookieReply(p)) => p.receiver_idx,
            Ok(Packet::HandshakeInit(_)) => return self.incoming_handshake(datagram, from),
            Err(_) => return Incoming::Unknown,
        };
        match self.tunnels.get(&(index >> 8)) {
            Some((peer, tunnel)) => Incoming::Tunnel(peer.clone(), tunnel.clone()),
            None => Incoming::Unknown,
        }
    }

    /// Finds the tunnel of a handshake, which names no index. Its first authentication code shows which of this node's keys it is
    /// for, and the sender's key is encrypted in it.
    fn incoming_handshake(&self, datagram: &[u8], from: SocketAddr) -> Incoming {
        for key in &self.keys {
            let mut cookie = [0; 64];
            let packet = match key.limiter.verify_packet(Some(from.ip()), datagram, &mut cookie) {
                Ok(packet) => packet,
                Err(TunnResult::WriteToNetwork(cookie)) => {
                    return Incoming::Cookie(cookie.to_vec());
                }
                Err(_) => continue,
            };
            let Packet::HandshakeInit(packet) = packet else { return Incoming::Unknown };
            let Ok(half) = parse_handshake_anon(&key.secret, &key.x25519_public, &packet) else {
                return Incoming::Unknown;
            };
            let is_match = |(_, tunnel): &&(Arc<Peer>, Arc<Tunnel>)| {
                tunnel.own == key.public && *tunnel.peer.bytes() == half.peer_static_public
            };
            if let Some((peer, tunnel)) = self.tunnels.values().find(is_match) {
                return Incoming::Tunnel(peer.clone(), tunnel.clone());
            }
            return Incoming::Unknown;
        }
        Incoming::Unknown
    }

    fn local_key(&self, key: &PrivateKey) -> Arc<LocalKey> {
        let public = key.public();
        if let Some(existing) = self.keys.iter().find(|existing| existing.public == public) {
            return existing.clone();
        }
        let (secret, x25519_public) = (key.secret(), public.point());
        let limiter = RateLimiter::new(&x25519_public, HANDSHAKES_PER_SECOND);
        let unlimited = Arc::new(RateLimiter::new(&x25519_public, u64::MAX));
        Arc::new(LocalKey { public, secret, x25519_public, limiter, unlimited })
    }
}

/// The address and port at which a node receives, according to the managers.
fn configured_endpoint(peer: &protocol::Peer) -> SocketAddr {
    SocketAddr::V4(SocketAddrV4::new(peer.address, peer.port))
}

#[cfg(test)]
mod tests;
