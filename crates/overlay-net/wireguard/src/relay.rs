//! Marks the datagrams that travel through a relay, which is a node that both ends can reach.
//!
//! The first four bytes of a WireGuard message are its type, of which only three bits are used. The
//! mark takes the unused bits, so a relayed datagram is no larger than a direct one and the MTU does
//! not depend on the path. The receiver restores the bytes before it authenticates the message. The
//! relay has no key of the session: it can drop a datagram, but not read or change it.

use std::hash::Hasher;

use fnv::FnvHasher;

/// Flags in the first byte of a datagram.
const TO_RELAY: u8 = 0x40;
const FROM_RELAY: u8 = 0x80;

/// A hash of a node ID. A relay forwards to every node that has the tag, in case of a collision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Tag([u8; 3]);

impl Tag {
    pub fn of(node_id: &str) -> Self {
        let mut hasher = FnvHasher::default();
        hasher.write(node_id.as_bytes());
        let [a, b, c, ..] = hasher.finish().to_le_bytes();
        Self([a, b, c])
    }
}

/// The part of its path that a datagram is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hop {
    /// From the sender to the receiver. This is standard WireGuard.
    Direct,
    /// From the sender to a relay, with the tag of the receiver.
    ToRelay(Tag),
    /// From a relay to the receiver. It is never forwarded again, so there are no loops.
    FromRelay,
}

impl Hop {
    /// Reads the mark of a datagram.
    pub fn of(datagram: &[u8]) -> Self {
        match *datagram {
            [kind, ..] if kind & FROM_RELAY != 0 => Self::FromRelay,
            [kind, a, b, c, ..] if kind & TO_RELAY != 0 => Self::ToRelay(Tag([a, b, c])),
            _ => Self::Direct,
        }
    }

    /// Replaces the mark of a datagram.
    pub fn mark(self, datagram: &mut [u8]) {
        let Some(header) = datagram.first_chunk_mut::<4>() else { return };
        let kind = header[0] & !(TO_RELAY | FROM_RELAY);
        *header = match self {
            Self::Direct => [kind, 0, 0, 0],
            Self::ToRelay(Tag([a, b, c])) => [kind | TO_RELAY, a, b, c],
            Self::FromRelay => [kind | FROM_RELAY, 0, 0, 0],
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagram_is_unchanged_after_both_hops() {
        let original = [4, 0, 0, 0, 1, 2, 3];
        let mut datagram = original;
        for hop in [Hop::ToRelay(Tag::of("node2")), Hop::FromRelay, Hop::Direct] {
            hop.mark(&mut datagram);
            assert_eq!(Hop::of(&datagram), hop);
        }
        assert_eq!(datagram, original);
    }
}
