//! The maps of the fast path. Each type has the layout of its namesake in `bpf/shortcut.h`, which
//! documents the fields. Times are nanoseconds on the programs' clock.

use std::io;
use std::net::Ipv4Addr;

use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::flow_cache::FlowMaps;
use crate::kernel::bpf::{Map, MapKind, Symbol};

/// Maximum number of pairs of a network and a peer. A network that does not fit has no shortcut.
pub(super) const MAX_PEERS: u32 = 16_384;
/// Maximum number of peers that wait for a probe. The others repeat their request.
pub(super) const MAX_PROBE_REQUESTS: u32 = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct PeerId {
    pub vni: u32,
    pub node_address: [u8; 4],
}

#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct Peer {
    pub lease_end: u64,
    pub next_probe: u64,
    pub underlay: [u8; 4],
    pub local_address: [u8; 4],
    pub host_link: u32,
    pub network_link: u32,
    pub accepts_plaintext: u64,
}

#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct Counters {
    pub sent: u64,
    pub received: u64,
}

#[derive(Debug)]
pub(super) struct Maps {
    pub peers: Map<PeerId, Peer>,
    pub counters: Map<PeerId, Counters>,
    pub probe_requests: Map<PeerId, u64>,
    pub flows: FlowMaps,
}

impl PeerId {
    pub fn new(vni: u32, node_address: Ipv4Addr) -> Self {
        Self { vni, node_address: node_address.octets() }
    }
}

impl Maps {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            peers: Map::new(MapKind::Hash, MAX_PEERS)?,
            counters: Map::new(MapKind::Hash, MAX_PEERS)?,
            probe_requests: Map::new(MapKind::Hash, MAX_PROBE_REQUESTS)?,
            flows: FlowMaps::new()?,
        })
    }

    pub fn symbols(&self) -> Vec<(&'static str, Symbol)> {
        vec![
            ("peers", self.peers.symbol()),
            ("counters", self.counters.symbol()),
            ("probe_requests", self.probe_requests.symbol()),
        ]
    }
}
