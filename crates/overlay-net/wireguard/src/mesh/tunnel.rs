//! A WireGuard tunnel for one key pair.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use boringtun::noise::errors::WireGuardError;
use boringtun::noise::{Tunn, TunnResult};
use parking_lot::{Mutex, MutexGuard};

use super::LocalKey;
use crate::key::{PublicKey, SharedKey};
use crate::protocol;

/// Persistent keepalive interval in seconds, which keeps nodes behind NAT reachable.
const KEEPALIVE_SECS: u16 = 25;
/// Extra bytes that an encryption buffer needs beyond the packet length. Also large enough for a
/// handshake.
pub const OVERHEAD: usize = 32 + 148;

/// A WireGuard tunnel for one key pair.
pub struct Tunnel {
    pub index: u32,
    pub local_key: PublicKey,
    pub peer_key: PublicKey,
    shared_key: SharedKey,
    // Locked once per batch of packets. Both directions require exclusive access.
    tunn: Mutex<Tunn>,
    ready: AtomicBool,
}

/// Result of decrypting a datagram. Slices refer to the caller's buffer.
pub enum Decrypted<'b> {
    /// A packet from the peer.
    Packet(&'b [u8]),
    /// An authenticated datagram without a packet.
    Empty,
    /// A reply to send to the peer. Afterward, [`TunnelGuard::next_queued`] may return packets.
    Reply(&'b [u8]),
    /// The datagram failed authentication, has expired or is a replay.
    Rejected,
}

/// Exclusive access to a tunnel.
pub struct TunnelGuard<'a> {
    tunnel: &'a Tunnel,
    tunn: MutexGuard<'a, Tunn>,
}

impl Tunnel {
    pub(super) fn new(key: &LocalKey, pair: &protocol::KeyPair, index: u32) -> Self {
        let tunn = Tunn::new(
            key.secret.clone(),
            pair.peer.to_x25519(),
            Some(pair.shared_key.bytes()),
            Some(KEEPALIVE_SECS),
            index,
            Some(key.noop_limiter.clone()),
        );
        Self {
            index,
            local_key: pair.local,
            peer_key: pair.peer,
            shared_key: pair.shared_key.clone(),
            tunn: Mutex::new(tunn),
            ready: AtomicBool::new(false),
        }
    }

    /// Returns whether this tunnel uses `pair`.
    pub(super) fn has_keys(&self, pair: &protocol::KeyPair) -> bool {
        self.local_key == pair.local
            && self.peer_key == pair.peer
            && self.shared_key == pair.shared_key
    }

    /// Returns whether the peer has confirmed a session.
    pub fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }

    /// Locks the tunnel for encryption and decryption.
    pub fn lock(&self) -> TunnelGuard<'_> {
        TunnelGuard { tunnel: self, tunn: self.tunn.lock() }
    }
}

impl TunnelGuard<'_> {
    /// Encrypts a packet into `out`, which must be [`OVERHEAD`] bytes larger than the packet. If
    /// there is no session, queues the packet and returns a handshake initiation instead.
    pub fn encrypt<'b>(&mut self, packet: &[u8], out: &'b mut [u8]) -> Option<&'b [u8]> {
        match self.tunn.encapsulate(packet, out) {
            TunnResult::WriteToNetwork(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Decrypts a datagram into `out`.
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

    /// Encrypts and returns the next packet that was queued while there was no session.
    pub fn next_queued<'b>(&mut self, out: &'b mut [u8]) -> Option<&'b [u8]> {
        match self.tunn.decapsulate(None, &[], out) {
            TunnResult::WriteToNetwork(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Advances the timers and returns a handshake or keepalive if one is due.
    pub fn update_timers<'b>(&mut self, out: &'b mut [u8]) -> Option<&'b [u8]> {
        let result = self.tunn.update_timers(out);
        self.update_ready();

        match result {
            TunnResult::WriteToNetwork(message) => {
                // Borrow the message from `out` again, because the next arm also needs `out`.
                let length = message.len();
                Some(&out[..length])
            }
            // boringtun stops retrying after 90 s, but the peer may recover at any time.
            TunnResult::Err(WireGuardError::ConnectionExpired) => self.start_handshake(out),
            _ => None,
        }
    }

    /// Starts a handshake unless one is already in progress.
    pub fn start_handshake<'b>(&mut self, out: &'b mut [u8]) -> Option<&'b [u8]> {
        match self.tunn.format_handshake_initiation(out, false) {
            TunnResult::WriteToNetwork(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Starts a handshake, and abandons one that is in progress.
    pub fn restart_handshake<'b>(&mut self, out: &'b mut [u8]) -> Option<&'b [u8]> {
        match self.tunn.format_handshake_initiation(out, true) {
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
