//! Computes the service differences between two versions of a network's rules. The result is shared by IPv4 and IPv6.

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
        // Only backends of changed services can be added or removed. An unchanged service may still use the same backend.
        let versions =
            services.iter().flat_map(|(_, previous, current)| previous.iter().chain(current));
        let affected: BTreeSet<_> =
            versions.flat_map(|version| &version.addresses).copied().collect();
        let backends = |services: &Services| -> BTreeSet<Ipv4Addr> {
            let addresses = services.values().flat_map(|backends| &backends.addresses);
            addresses.filter(|address| affected.contains(address)).copied().collect()
        };
        let backends = SetDelta::between(&backends(old), &backends(new));
        Self {
            services,
            timeouts: SetDelta::between(&idle_timeouts(old), &idle_timeouts(new)),
            backends,
        }
    }

    /// Returns the removed frontends.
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
        let subtract = |left: &BTreeSet<T>, right| left.difference(right).copied().collect();
        Self { removed: subtract(old, new), added: subtract(new, old) }
    }
}

fn idle_timeouts(services: &Services) -> BTreeSet<u32> {
    let used = services.values().filter(|backends| !backends.addresses.is_empty());
    used.filter_map(|backends| backends.balance.idle_timeout_secs).collect()
}
