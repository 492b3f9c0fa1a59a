//! Zones on this node, keyed by network ID. Reads are lock-free because updates replace the entire
//! table.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::zone::{FALLBACK_STACK, Zone};

type Table = HashMap<String, Entry>;

/// A network's zone and its stack-scoped zones.
#[derive(Debug, Clone)]
struct Entry {
    zone: Arc<Zone>,
    stack_zones: Arc<HashMap<String, Arc<Zone>>>,
}

/// Shared table of zones. Clones refer to the same table.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    table: Arc<ArcSwap<Table>>,
}

impl Catalog {
    /// Inserts or replaces the zone for a network.
    pub fn set_zone(&self, network_id: &str, zone: Zone) {
        let scoped = zone.stacks().map(|(stack, scoped)| (stack.clone(), Arc::new(scoped.clone())));
        let entry = Entry { stack_zones: Arc::new(scoped.collect()), zone: Arc::new(zone) };

        self.table.rcu(|table| {
            let mut table = Table::clone(table);
            table.insert(network_id.to_owned(), entry.clone());
            table
        });
    }

    /// Removes the zone for a network, if present.
    pub fn remove(&self, network_id: &str) {
        self.table.rcu(|table| {
            let mut table = Table::clone(table);
            table.remove(network_id);
            table
        });
    }

    /// Returns the zones for `network_ids` in order, skipping networks without a zone.
    pub fn zones(&self, network_ids: &[String]) -> Vec<Arc<Zone>> {
        let table = self.table.load();
        network_ids.iter().filter_map(|id| Some(table.get(id)?.zone.clone())).collect()
    }

    /// Returns the zones visible to a container in `stack`, in lookup order: stack-scoped zones,
    /// network zones, then fallback zones.
    pub fn visible_zones(&self, stack: &str, network_ids: &[String]) -> Vec<Arc<Zone>> {
        let table = self.table.load();
        let entries = network_ids.iter().filter_map(|id| table.get(id));

        let scoped = entries.clone().filter_map(|entry| entry.stack_zones.get(stack));
        let networks = entries.clone().map(|entry| &entry.zone);
        let fallback = entries.filter_map(|entry| entry.stack_zones.get(FALLBACK_STACK));
        scoped.chain(networks).chain(fallback).cloned().collect()
    }

    /// Returns the IDs of all networks that have a zone.
    pub fn network_ids(&self) -> Vec<String> {
        self.table.load().keys().cloned().collect()
    }

    /// Returns whether every network in `network_ids` has a zone.
    pub fn has_all_zones(&self, network_ids: &[String]) -> bool {
        let table = self.table.load();
        network_ids.iter().all(|id| table.contains_key(id))
    }
}
