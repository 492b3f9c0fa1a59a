//! The flow cache, which lets the packets of established TCP connections skip routing, conntrack
//! and nftables in a network's namespace. See `bpf/flow_cache.c`.

use std::collections::BTreeSet;
use std::io;

use nix::net::if_::if_nameindex;
use parking_lot::Mutex;

use crate::kernel::bpf::{Attached, Direction, Map, MapKind, Program, Symbol};
use crate::naming::VETH_PREFIX;

/// The compiled `bpf/flow_cache.c`.
const OBJECT: &[u8] = include_bytes!("../../bpf/flow_cache.o");
/// Maximum number of entries on a node. A connection has two.
const MAX_FLOWS: u32 = 16_384;
/// Maximum number of containers that get the programs after one probe. Each takes two RCU grace
/// periods, during which no link on the host can change.
const MAX_NEW_LINKS: usize = 4;

/// The sizes of the structs that only the programs access.
const FLOW_SIZE: usize = 24;
const ACTION_SIZE: usize = 48;
const MISS_SIZE: usize = 40;

/// The entries of all networks.
#[derive(Debug)]
pub(super) struct FlowMaps {
    flows: Map<[u8; FLOW_SIZE], [u8; ACTION_SIZE]>,
    misses: Map<u32, [u8; MISS_SIZE]>,
    generation: Map<u32, u64>,
}

/// The programs of one network.
#[derive(Debug)]
pub(super) struct FlowCache {
    replay: Program,
    record: Program,
    /// The indexes of the containers' links that have the programs.
    container_links: Mutex<BTreeSet<u32>>,
}

impl FlowMaps {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            flows: Map::new(MapKind::LruHash, MAX_FLOWS)?,
            misses: Map::new(MapKind::PerCpuArray, 1)?,
            generation: Map::new(MapKind::Array, 1)?,
        })
    }

    pub fn symbols(&self) -> [(&'static str, Symbol); 3] {
        [
            ("flows", self.flows.symbol()),
            ("misses", self.misses.symbol()),
            ("generation", self.generation.symbol()),
        ]
    }

    /// Makes the next packet of every connection take the standard path.
    pub fn invalidate(&self) {
        let next = self.generation.get(&0).unwrap_or_default() + 1;
        // Writing to an array allocates nothing, so it cannot fail.
        let _ = self.generation.set(&0, &next);
    }
}

impl FlowCache {
    pub fn load(symbols: &[(&str, Symbol)]) -> io::Result<Self> {
        Ok(Self {
            replay: Program::load(OBJECT, "replay", symbols)?,
            record: Program::load(OBJECT, "record", symbols)?,
            container_links: Mutex::default(),
        })
    }

    /// Attaches the programs on the side of the other nodes. Must be called in the network's
    /// namespace, after `deliver` and before the trunk's program were attached.
    pub fn attach(&self, trunk: u32, shortcut: u32) -> io::Result<[Attached; 2]> {
        let record = self.record.attach(trunk, Direction::Egress)?;
        Ok([record, self.replay.attach_first(shortcut, Direction::Ingress)?])
    }

    /// Adds the programs to the links of new containers. Must be called in the network's namespace.
    /// It is called only while there is traffic, so that it does not delay the start of a container.
    pub fn cover_containers(&self) -> io::Result<()> {
        let mut current = BTreeSet::new();
        for link in &if_nameindex()? {
            if link.name().to_bytes().starts_with(VETH_PREFIX.as_bytes()) {
                current.insert(link.index());
            }
        }

        let mut covered = self.container_links.lock();
        covered.retain(|link| current.contains(link));

        // A traffic control filter would be faster to add, but the kernel drops the link's packets
        // while it adds the queueing discipline for the filter.
        // https://github.com/torvalds/linux/blob/v6.12/net/sched/sch_api.c
        for link in (&current - &covered).into_iter().take(MAX_NEW_LINKS) {
            // The container may just have been removed, and works without the cache anyway.
            let _ = self.replay.attach_permanently(link, Direction::Ingress);
            let _ = self.record.attach_permanently(link, Direction::Egress);
            covered.insert(link);
        }
        Ok(())
    }
}
