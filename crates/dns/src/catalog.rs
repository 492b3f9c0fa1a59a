//! The zones of this node by network id. Resolvers read them without a lock, as each change replaces the whole table.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::zone::{FALLBACK_STACK, Zone};

type Table = HashMap<String, Entry>;

/// The zone of a network, and the names that only containers of one stack have there.
#[derive(Debug, Clone)]
struct Entry {
    zone: Arc<Zone>,
    stacks: Arc<HashMap<String, Arc<Zone>>>,
}

/// The zones. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    table: Arc<ArcSwap<Table>>,
}

impl Catalog {
    /// Sets the zone of a network.
    pub fn set(&self, network_id: &str, zone: Zone) {
        let scoped = zone.stacks().map(|(stack, scoped)| (stack.clone(), Arc::new(scoped.clone())));
        let entry = Entry { stacks: Arc::new(scoped.collect()), zone: Arc::new(zone) };
        self.table.rcu(|table| {
            let mut table = Table::clone(table);
            table.insert(network_id.to_owned(), entry.clone());
            table
        });
    }

    /// Removes the zone of a network, if there is one.
    pub fn remove(&self, network_id: &str) {
        self.table.rcu(|table| {
            let mut table = Table::clone(table);
            table.remove(network_id);
            table
        });
    }

    /// The zones of these networks, in this order. Networks without a zone are left out.
    pub fn zones(&self, network_ids: &[String]) -> Vec<Arc<Zone>> {
        let table = self.table.load();
        network_ids.iter().filter_map(|id| Some(table.get(id)?.zone.clone())).collect()
    }

    /// The zones for a container of `stack` in these networks. The names of its own stack come before all others, and
    /// fallback names after them.
    pub fn visible_zones(&self, stack: &str, network_ids: &[String]) -> Vec<Arc<Zone>> {
        let table = self.table.load();
        let entries = || network_ids.iter().filter_map(|id| table.get(id));
        let scoped = entries().filter_map(|entry| entry.stacks.get(stack));
        let fallback = entries().filter_map(|entry| entry.stacks.get(FALLBACK_STACK));
        scoped.chain(entries().map(|entry| &entry.zone)).chain(fallback).cloned().collect()
    }

    /// Ids of the networks that have a zone.
    pub fn networks(&self) -> Vec<String> {
        self.table.load().keys().cloned().collect()
    }

    /// Whether each of these networks has a zone.
    pub fn has_all(&self, network_ids: &[String]) -> bool {
        let table = self.table.load();
        network_ids.iter().all(|id| table.contains_key(id))
    }
}
