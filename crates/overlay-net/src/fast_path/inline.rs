//! Inline encryption: the shortcut of encrypted networks. `docs/design/inline-encryption.md`
//! specifies the protocol. The types have the layout of their namesakes in `bpf/inline.c`.
//!
//! - `keys`: the exchange and the lifetime of the keys; `owners`: the permitted source addresses.

pub(super) mod keys;
pub(super) mod owners;

use std::sync::Arc;
use std::{fmt, io};

use zerocopy::{FromBytes, Immutable, IntoBytes};
use zeroize::{Zeroize, ZeroizeOnDrop};

use super::host::DataPathLink;
use super::maps::{MAX_PEERS, Maps, PeerId};
use crate::kernel::bpf::{Attached, Direction, Map, MapKind, Program, Symbol};
use crate::tunnel::encrypted_port;

/// The compiled `bpf/inline.c`.
pub(super) const INLINE_OBJECT: &[u8] = include_bytes!("../../bpf/inline.o");
/// Size in bytes of the largest IP packet that the programs encrypt.
pub(super) const MAX_PACKET_SIZE: u32 = 1390;

const REPLAY_SLOTS: usize = 128;
const BULK_FLOW_SLOTS: u32 = 4096;
/// Maximum number of remote containers in all encrypted networks. A network that does not fit has
/// no shortcut.
const MAX_OWNERS: u32 = 131_072;
/// The size of `struct cipher` in `bpf/cipher.h`, which only the programs access.
const CIPHER_SIZE: usize = 1688;

#[derive(FromBytes, IntoBytes, Immutable, Zeroize, ZeroizeOnDrop)]
#[repr(C)]
pub(super) struct Key {
    pub index: u32,
    #[zeroize(skip)]
    pub peer: PeerId,
    pub secret: [u8; 32],
}

#[derive(Debug, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct ReceiveKey {
    key: Key,
    padding: u32,
    next_counters: [u64; REPLAY_SLOTS],
}

#[derive(Debug, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct Endpoint {
    pub vni: u32,
    pub address: [u8; 4],
}

/// The keys and the counter are in one value, so no key outlives the counter of its messages.
#[derive(Debug)]
pub(super) struct InlineMaps {
    pub send_keys: Map<PeerId, Key>,
    pub receive_keys: Map<u32, ReceiveKey>,
    pub owners: Map<Endpoint, [u8; 4]>,
    pub vnis: Map<u32, u32>,
    message_counter: Map<u32, u64>,
    bulk_flows: Map<u32, u64>,
    ciphers: Map<u32, [u8; CIPHER_SIZE]>,
}

/// The programs in the host's namespace.
#[derive(Debug)]
pub(super) struct InlinePrograms {
    pub maps: Arc<InlineMaps>,
    /// The program for the host's end of each veth pair.
    pub encrypt: Arc<Program>,
    pub decrypt: Attached,
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Key").field("index", &self.index).finish_non_exhaustive()
    }
}

impl ReceiveKey {
    pub fn new(key: Key) -> Self {
        Self { key, padding: 0, next_counters: [0; REPLAY_SLOTS] }
    }
}

impl InlineMaps {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            send_keys: Map::new(MapKind::Hash, MAX_PEERS)?,
            receive_keys: Map::new(MapKind::Hash, MAX_PEERS * keys::MAX_RECEIVE_KEYS as u32)?,
            owners: Map::new(MapKind::Hash, MAX_OWNERS)?,
            vnis: Map::new(MapKind::Hash, MAX_PEERS)?,
            message_counter: Map::new(MapKind::Array, 1)?,
            bulk_flows: Map::new(MapKind::Array, BULK_FLOW_SLOTS)?,
            ciphers: Map::new(MapKind::PerCpuArray, 1)?,
        })
    }

    /// Returns the symbols that the programs of the host and of the networks have in common.
    pub fn symbols(&self, link: DataPathLink, maps: &Maps) -> Vec<(&'static str, Symbol)> {
        let mut symbols = DataPathLink { port: encrypted_port(link.port), ..link }.symbols(maps);
        symbols.extend([
            ("send_keys", self.send_keys.symbol()),
            ("receive_keys", self.receive_keys.symbol()),
            ("owners", self.owners.symbol()),
            ("vnis", self.vnis.symbol()),
            ("message_counter", self.message_counter.symbol()),
            ("bulk_flows", self.bulk_flows.symbol()),
            ("ciphers", self.ciphers.symbol()),
        ]);
        symbols
    }
}

impl InlinePrograms {
    /// Must be called in the host's namespace. Blocks while the kernel verifies the cipher.
    pub fn load(link: DataPathLink, shared_maps: &Maps) -> io::Result<Self> {
        let maps = InlineMaps::new()?;
        let symbols = maps.symbols(link, shared_maps);
        let encrypt = Program::load(INLINE_OBJECT, "encrypt", &symbols)?;
        let decrypt = Program::load(INLINE_OBJECT, "decrypt", &symbols)?;

        let decrypt = decrypt.attach(link.index, Direction::Ingress)?;
        Ok(Self { maps: Arc::new(maps), encrypt: Arc::new(encrypt), decrypt })
    }
}

#[cfg(test)]
mod tests;
