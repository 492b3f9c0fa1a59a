//! What differs between the services of two states of a network's rules. It is found once, for IPv4 and for IPv6.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::{Backends, Frontend, Services};
use crate::map_diff::{Difference, differences};

/// The difference between two states.
pub(super) struct Delta<'a> {
    pub services: Vec<Difference<'a, Frontend, Backends>>,
    /// Idle timeouts of connections, in seconds.
    pub timeouts: SetDelta<u32>,
    pub backends: SetDelta<Ipv4Addr>,
}

/// Members that a set has lost and gained.
pub(super) struct SetDelta<T> {
    pub removed: Vec<T>,
    pub added: Vec<T>,
}

impl<'a> Delta<'a> {
    pub fn between(old: &'a Services, new: &'a Services) -> Self {
        let services: Vec<_> = differences(old, new).collect();
        // Only backends of a service that differs can be new or gone. Other services may have the same backend still.
        let sides =
            services.iter().flat_map(|(_, previous, current)| previous.iter().chain(current));
        let affected: BTreeSet<_> = sides.flat_map(|side| &side.addresses).copied().collect();
        let backends = |services: &Services| -> BTreeSet<Ipv4Addr> {
            let addresses = services.values().flat_map(|backends| &backends.addresses);
            addresses.filter(|address| affected.contains(address)).copied().collect()
        };
        let backends = SetDelta::between(&backends(old), &backends(new));
        Self { services, timeouts: SetDelta::between(&timeouts(old), &timeouts(new)), backends }
    }

    /// Frontends that no client may use any more.
    pub fn removed(&self) -> Vec<Frontend> {
        let removed = self.services.iter().filter(|(_, _, current)| current.is_none());
        removed.map(|(frontend, ..)| **frontend).collect()
    }

    pub fn added(&self) -> Vec<Frontend> {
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

fn timeouts(services: &Services) -> BTreeSet<u32> {
    let used = services.values().filter(|backends| !backends.addresses.is_empty());
    used.filter_map(|backends| backends.balance.idle).collect()
}
