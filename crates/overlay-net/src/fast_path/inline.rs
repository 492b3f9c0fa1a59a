//! Inline encryption: the shortcut of encrypted networks. `docs/design/inline-encryption.md`
//! specifies the protocol. The types have the layout of their namesakes in `bpf/inline.c`.
//!
//! - `keys`: the exchange and the lifetime of the keys; `owners`: the permitted source addresses.
//! - `self_test`: the check of the cipher before its use; `drops`: the counters of lost packets.
//! - `route_watch`: the return to the tunnel when a direct route fails.

mod drops;
pub(super) mod keys;
pub(super) mod owners;
pub(super) mod route_watch;
mod self_test;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{fmt, io};

use zerocopy::{FromBytes, Immutable, IntoBytes};
use zeroize::{Zeroize, ZeroizeOnDrop};

use self::drops::Drops;
use self::route_watch::RouteWatch;
use super::host::DataPathLink;
use super::maps::{MAX_PEERS, Maps, PeerId};
use crate::error::{Context, Result};
use crate::kernel::bpf::{Attached, Direction, Map, MapKind, Program, Symbol};
use crate::kernel::netns::NetNs;
use crate::tunnel::{RouteChecks, encrypted_port};

/// The compiled `bpf/inline.c`.
pub(super) const INLINE_OBJECT: &[u8] = include_bytes!("../../bpf/inline.o");
/// Size in bytes of the largest IP packet that the programs encrypt.
pub(super) const MAX_PACKET_SIZE: u32 = 1390;

const WINDOW_WORDS: usize = 256;
/// The number of sequences of counters, which must fit into the 14 bits above a position.
const SEQUENCES: u32 = 1 << 14;
const BULK_FLOW_SLOTS: u32 = 4096;
/// Maximum number of remote containers in all encrypted networks. A network that does not fit has
/// no shortcut.
const MAX_OWNERS: u32 = 131_072;
/// The sizes of the structs that only the programs access.
const BULK_FLOW_SIZE: usize = 16;
const CIPHER_SIZE: usize = 1688;

#[derive(FromBytes, IntoBytes, Immutable, Zeroize, ZeroizeOnDrop)]
#[repr(C)]
pub(super) struct Key {
    pub index: u32,
    #[zeroize(skip)]
    pub peer: PeerId,
    pub secret: [u8; 32],
    pub sequence: u32,
}

#[derive(Debug, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct ReceiveKey {
    key: Key,
    expiry: u64,
    window: [u64; WINDOW_WORDS],
}

#[derive(Debug, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct Endpoint {
    pub vni: u32,
    pub address: [u8; 4],
}

/// The keys and the sequences are in one value, so no key outlives the counters of its messages.
#[derive(Debug)]
pub(super) struct InlineMaps {
    pub send_keys: Map<PeerId, Key>,
    pub receive_keys: Map<u32, ReceiveKey>,
    pub owners: Map<Endpoint, [u8; 4]>,
    pub drops: Drops,
    sequences: Map<u32, u64>,
    next_sequence: AtomicU32,
    bulk_flows: Map<u32, [u8; BULK_FLOW_SIZE]>,
    ciphers: Map<u32, [u8; CIPHER_SIZE]>,
}

/// The programs that all encrypted networks share.
#[derive(Debug)]
pub(super) struct InlinePrograms {
    pub maps: Arc<InlineMaps>,
    /// The program for the inner veth pair of each network.
    pub encrypt: Arc<Program>,
    pub decrypt: Attached,
    pub routes: Arc<RouteWatch>,
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Key").field("index", &self.index).finish_non_exhaustive()
    }
}

impl ReceiveKey {
    pub fn new(key: Key) -> Self {
        Self { key, expiry: 0, window: [0; WINDOW_WORDS] }
    }
}

impl InlineMaps {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            send_keys: Map::new(MapKind::Hash, MAX_PEERS)?,
            receive_keys: Map::new(MapKind::Hash, MAX_PEERS * keys::MAX_RECEIVE_KEYS as u32)?,
            owners: Map::new(MapKind::Hash, MAX_OWNERS)?,
            drops: Drops::new()?,
            sequences: Map::new(MapKind::Array, SEQUENCES)?,
            next_sequence: AtomicU32::default(),
            bulk_flows: Map::new(MapKind::Array, BULK_FLOW_SLOTS)?,
            ciphers: Map::new(MapKind::PerCpuArray, 1)?,
        })
    }

    /// Returns the sequence of counters for a new peer. Peers that share one after very many changes
    /// still get different counters, but leave gaps in each other's replay windows.
    fn assign_sequence(&self) -> u32 {
        self.next_sequence.fetch_add(1, Ordering::Relaxed) % SEQUENCES
    }

    /// Returns the symbols that the programs of the host and of the networks have in common.
    pub fn symbols(&self, link: DataPathLink, maps: &Maps) -> Vec<(&'static str, Symbol)> {
        let mut symbols = DataPathLink { port: encrypted_port(link.port), ..link }.symbols(maps);
        symbols.extend([
            ("send_keys", self.send_keys.symbol()),
            ("receive_keys", self.receive_keys.symbol()),
            ("owners", self.owners.symbol()),
            ("drops", self.drops.symbol()),
            ("sequences", self.sequences.symbol()),
            ("bulk_flows", self.bulk_flows.symbol()),
            ("ciphers", self.ciphers.symbol()),
        ]);
        symbols
    }
}

impl InlinePrograms {
    pub async fn load(
        host: &NetNs,
        link: DataPathLink,
        shared_maps: Arc<Maps>,
        checks: RouteChecks,
    ) -> Result<Self> {
        let load = move || -> io::Result<_> {
            let maps = InlineMaps::new()?;
            let [encrypt, decrypt] = self_test::load(INLINE_OBJECT, link, &shared_maps, &maps)?;
            Ok((Arc::new(maps), encrypt, decrypt.attach(link.index, Direction::Ingress)?))
        };
        let loaded = host.run(load).await?;
        let (maps, encrypt, decrypt) = loaded.context(|| "load the cipher".to_owned())?;

        let routes = Arc::new(RouteWatch::start(checks, Arc::clone(&maps)));
        Ok(Self { maps, encrypt: Arc::new(encrypt), decrypt, routes })
    }
}

#[cfg(test)]
mod tests;
