//! Computes the service differences between two versions of a network's rules. The result is shared
//! by IPv4 and IPv6.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::{Backends, Frontend, Services};
use crate::map_diff::{Difference, differences};

/// Difference between two service maps.
pub(super) struct ServiceDelta<'a> {
    pub services: Vec<Difference<'a, Frontend, Backends>>,
    /// Connection idle timeouts, in seconds.
    pub timeouts: SetDelta<u32>,
    pub backends: SetDelta<Ipv4Addr>,
}

/// Elements removed from and added to a set.
pub(super) struct SetDelta<T> {
    pub removed: Vec<T>,
    pub added: Vec<T>,
}

impl<'a> ServiceDelta<'a> {
    pub fn between(old: &'a Services, new: &'a Services) -> Self {
        let services: Vec<_> = differences(old, new).collect();

        // Only the backends of changed services can be added or removed. An unchanged service may
        // use the same backend, so look for each of them in all services.
        let mut affected = BTreeSet::new();
        for (_, previous, current) in &services {
            for backends in previous.iter().chain(current) {
                affected.extend(backends.addresses.iter().copied());
            }
        }
        let old_backends = backends_among(old, &affected);
        let new_backends = backends_among(new, &affected);

        Self {
            services,
            timeouts: SetDelta::between(&idle_timeouts(old), &idle_timeouts(new)),
            backends: SetDelta::between(&old_backends, &new_backends),
        }
    }

    pub fn removed_frontends(&self) -> Vec<Frontend> {
        let removed = self.services.iter().filter(|(_, _, current)| current.is_none());
        removed.map(|(frontend, ..)| **frontend).collect()
    }

    pub fn added_frontends(&self) -> Vec<Frontend> {
        let added = self.services.iter().filter(|(_, previous, _)| previous.is_none());
        added.map(|(frontend, ..)| **frontend).collect()
    }
}

impl<T: Copy + Ord> SetDelta<T> {
    pub fn between(old: &BTreeSet<T>, new: &BTreeSet<T>) -> Self {
        Self {
            removed: old.difference(new).copied().collect(),
            added: new.difference(old).copied().collect(),
        }
    }
}

/// Returns those `candidates` that are a backend of at least one service.
fn backends_among(services: &Services, candidates: &BTreeSet<Ipv4Addr>) -> BTreeSet<Ipv4Addr> {
    services
        .values()
        .flat_map(|backends| &backends.addresses)
        .filter(|address| candidates.contains(address))
        .copied()
        .collect()
}

/// Returns the idle timeouts that rules refer to. A service without backends only has reject rules.
fn idle_timeouts(services: &Services) -> BTreeSet<u32> {
    let used = services.values().filter(|backends| !backends.addresses.is_empty());
    used.filter_map(|backends| backends.balance.idle_timeout_secs).collect()
}
