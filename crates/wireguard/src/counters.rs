//! Counters of packets and drops. They are relaxed atomics: no decision depends on them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::protocol;

/// Why a frame or a datagram was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// The headers of a frame from the kernel contradict its length.
    Malformed,
    /// No node of the network has the destination's hardware address. Broadcasts and multicasts have none either.
    NoMember,
    /// The destination's node is not in the mesh, or its keys are not known.
    NoPeer,
    /// The UDP socket returned an error.
    NotSent,
    /// The datagram is not WireGuard, or belongs to no known session or key.
    Foreign,
    /// An authentic frame has a source address that its sender does not have.
    Forged,
    /// An authentic frame is for a network that this node does not have.
    NoNetwork,
    /// The TAP device returned an error.
    NotWritten,
}

const NAMES: [(DropReason, &str); 8] = [
    (DropReason::Malformed, "malformed"),
    (DropReason::NoMember, "no-member"),
    (DropReason::NoPeer, "no-peer"),
    (DropReason::NotSent, "not-sent"),
    (DropReason::Foreign, "foreign"),
    (DropReason::Forged, "forged"),
    (DropReason::NoNetwork, "no-network"),
    (DropReason::NotWritten, "not-written"),
];

/// Numbers of drops by reason.
#[derive(Debug, Default)]
pub struct DropCounters([AtomicU64; NAMES.len()]);

impl DropCounters {
    pub fn increment(&self, reason: DropReason) {
        self.0[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn read(&self) -> BTreeMap<String, u64> {
        let read = |(reason, name): &(DropReason, &str)| {
            ((*name).to_owned(), self.0[*reason as usize].load(Ordering::Relaxed))
        };
        NAMES.iter().map(read).collect()
    }
}

/// Packets and bytes in one direction.
#[derive(Debug, Default)]
pub struct Counter {
    packets: AtomicU64,
    bytes: AtomicU64,
}

impl Counter {
    pub fn add(&self, packets: usize, bytes: usize) {
        self.packets.fetch_add(packets as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn read(&self) -> protocol::TrafficCounters {
        protocol::TrafficCounters {
            packets: self.packets.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }
}
