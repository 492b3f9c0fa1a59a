//! Counts the packets that the programs drop, by reason.

use std::collections::BTreeMap;
use std::io;

use crate::kernel::bpf::{Map, MapKind, Symbol};

/// The labels of the metric, in the order of `enum outcome` in `bpf/inline.c`.
const REASONS: [&str; 6] = [
    "inline-no-key",
    "inline-busy",
    "inline-malformed",
    "inline-unauthenticated",
    "inline-replayed",
    "inline-spoofed",
];

#[derive(Debug)]
pub(in crate::fast_path) struct Drops(Map<u32, u64>);

impl Drops {
    pub fn new() -> io::Result<Self> {
        Map::new(MapKind::Array, REASONS.len() as u32).map(Self)
    }

    pub fn symbol(&self) -> Symbol {
        self.0.symbol()
    }

    pub fn read(&self) -> BTreeMap<String, u64> {
        let count = |index| self.0.get(&index).unwrap_or_default();
        (0..).zip(REASONS).map(|(index, reason)| (reason.to_owned(), count(index))).collect()
    }

    pub fn reset(&self) -> io::Result<()> {
        (0..REASONS.len() as u32).try_for_each(|index| self.0.set(&index, &0))
    }
}
