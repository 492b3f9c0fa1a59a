//! The WireGuard tunnel of one pair of keys.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use boringtun::noise::errors::WireGuardError;
use boringtun::noise::{Tunn, TunnResult};
use parking_lot::{Mutex, MutexGuard};

use super::LocalKey;
use crate::key::{PublicKey, SharedKey};
use crate::protocol;

/// How often something is sent at least, in seconds, so that a node behind an address translation stays reachable.
const KEEPALIVE_SECS: u16 = 25;
/// Bytes by which the buffer for an encrypted packet must be larger than the packet. It also has room for a handshake.
pub const OVERHEAD: usize = 32 + 148;

/// The tunnel of one pair of keys.
pub struct Tunnel {
    pub index: u32,
    pub own: PublicKey,
    pub peer: PublicKey,
    shared_key: SharedKey,
    // Locked for a batch of packets at a time. Both directions need exclusive access.
    tunn: Mutex<Tunn>,
    ready: AtomicBool,
}

/// The result of decrypting a datagram. Packets are in the buffer that was passed in.
pub enum Decrypted<'b> {
    /// A packet from the other node.
    Packet(&'b [u8]),
    /// The datagram is authentic and contains no packet.
    Empty,
    /// This must be sent to the other node. Then [`Session::next_queued`] may return packets.
    Reply(&'b [u8]),
    /// The datagram is not authentic, too old, or was received before.
    Rejected,
}

/// Exclusive access to a tunnel.
pub struct Session<'a> {
    tunnel: &'a Tunnel,
    tunn: MutexGuard<'a, Tunn>,
}

impl Tunnel {
    pub(super) fn new(key: &LocalKey, pair: &protocol::KeyPair, index: u32) -> Self {
        let tunn = Tunn::new(
            key.secret.clone(),
            pair.peer.point(),
            Some(pair.shared_key.bytes()),
            Some(KEEPALIVE_SECS),
            index,
            Some(key.unlimited.clone()),
        );
        Self {
            index,
            own: pair.local,
            peer: pair.peer,
            shared_key: pair.shared_key.clone(),
            tunn: Mutex::new(tunn),
            ready: AtomicBool::new(false),
        }
    }

    /// Whether this is the tunnel of these keys.
    pub(super) fn has_keys(&self, pair: &protocol::KeyPair) -> bool {
        self.own == pair.local && self.peer == pair.peer && self.shared_key == pair.shared_key
    }

    /// Whether there is a session that the other node has confirmed.
    pub fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }

    pub fn session(&self) -> Session<'_> {
        Session { tunnel: self, tunn: self.tunn.lock() }
    }
}

impl Session<'_> {
    /// Encrypts a packet into `out`, which must be larger by [`OVERHEAD`]. Without a session the packet is queued, and a
    /// handshake is returned in its place.
    pub fn encrypt<'b>(&mut self, packet: &[u8], out: &'b mut [u8]) -> Option<&'b [u8]> {
        match self.tunn.encapsulate(packet, out) {
            TunnResult::WriteToNetwork(bytes) => Some(bytes),
            _ => None,
        }
    }

    pub fn decrypt<'b>(
        &mut self,
        from: IpAddr,
        datagram: &[u8],
        out: &'b mut [u8],
    ) -> Decrypted<'b> {
        let decrypted = match self.tunn.decapsulate(Some(from), datagram, out) {
            TunnResult::WriteToTunnelV4(packet, _) | TunnResult::WriteToTunnelV6(packet, _) => {
                Decrypted::Packet(packet)
            }
            TunnResult::WriteToNetwork(bytes) => Decrypted::Reply(bytes),
            TunnResult::Done => Decrypted::Empty,
            TunnResult::Err(_) => return Decrypted::Rejected,
        };
        if !self.tunnel.is_ready() {
            self.update_ready();
        }
        decrypted
    }

    /// The next packet that was queued until there was a session, encrypted.
    pub fn next_queued<'b>(&mut self, out: &'b mut [u8]) -> Option<&'b [u8]> {
        match self.tunn.decapsulate(None, &[], out) {
            TunnResult::WriteToNetwork(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns what must be sent now: a handshake or a keepalive.
    pub fn update_timers<'b>(&mut self, out: &'b mut [u8]) -> Option<&'b [u8]> {
        let (length, is_expired) = match self.tunn.update_timers(&mut out[..]) {
            TunnResult::WriteToNetwork(bytes) => (bytes.len(), false),
            // boringtun gives up after 90 s, but the other node may be back at any time.
            TunnResult::Err(WireGuardError::ConnectionExpired) => (0, true),
            _ => (0, false),
        };
        self.update_ready();
        if is_expired {
            return self.start_handshake(out);
        }
        if length == 0 {
            return None;
        }
        Some(&out[..length])
    }

    /// Starts a handshake, unless there is one already.
    pub fn start_handshake<'b>(&mut self, out: &'b mut [u8]) -> Option<&'b [u8]> {
        match self.tunn.format_handshake_initiation(out, false) {
            TunnResult::WriteToNetwork(bytes) => Some(bytes),
            _ => None,
        }
    }

    pub fn handshake_age(&self) -> Option<Duration> {
        self.tunn.time_since_last_handshake()
    }

    fn update_ready(&self) {
        self.tunnel.ready.store(self.handshake_age().is_some(), Ordering::Relaxed);
    }
}
