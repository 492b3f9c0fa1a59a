//! Address allocation in node-local networks. Performs no I/O.
//!
//! The data plane records the addresses of each sandbox, and a new daemon restores the allocator
//! from those records. An address therefore cannot outlive its sandbox.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::Ipv4Addr;

use crate::error::{Result, SandboxError};
use crate::network::Network;

/// The kind of address that a sandbox requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressRequest {
    /// Any address that can communicate with the network's other containers.
    Dynamic,
    Static(Ipv4Addr),
    /// Any address in [`Network::isolated_range`].
    Isolated,
}

/// Allocated addresses, by network ID and sandbox ID.
#[derive(Debug, Default)]
pub(crate) struct Allocator(HashMap<String, BTreeMap<String, Ipv4Addr>>);

impl Allocator {
    /// Records an existing allocation. After a crash, a sandbox that was being deleted may share
    /// its successor's address.
    pub fn insert(&mut self, network_id: &str, sandbox_id: &str, address: Ipv4Addr) {
        self.0.entry(network_id.to_owned()).or_default().insert(sandbox_id.to_owned(), address);
    }

    /// Allocates an address. A sandbox retains its current address unless it requests a different
    /// static address.
    pub fn allocate(
        &mut self,
        network: &Network,
        sandbox_id: &str,
        request: AddressRequest,
    ) -> Result<Ipv4Addr> {
        let allocated: HashSet<&Ipv4Addr> =
            self.0.get(&network.id).into_iter().flat_map(BTreeMap::values).collect();

        let address = match (request, self.get(&network.id, sandbox_id)) {
            (AddressRequest::Static(address), current) if current != Some(address) => {
                network.validate_static_address(address)?;
                if allocated.contains(&address) {
                    return Err(SandboxError::AddressInUse);
                }
                address
            }
            (_, Some(current)) => current,
            (_, None) => network
                .pool(request == AddressRequest::Isolated)
                .find(|address| !allocated.contains(address))
                .ok_or_else(|| SandboxError::AddressesExhausted(network.name.clone()))?,
        };

        self.insert(&network.id, sandbox_id, address);
        Ok(address)
    }

    /// Returns the address of a sandbox in a network.
    pub fn get(&self, network_id: &str, sandbox_id: &str) -> Option<Ipv4Addr> {
        self.0.get(network_id)?.get(sandbox_id).copied()
    }

    /// Returns the addresses in a network by sandbox ID.
    pub fn list(&self, network_id: &str) -> BTreeMap<String, Ipv4Addr> {
        self.0.get(network_id).cloned().unwrap_or_default()
    }

    /// Releases the address of a sandbox in the specified network, or in all networks.
    pub fn release(&mut self, sandbox_id: &str, network_id: Option<&str>) {
        self.0.retain(|id, addresses| {
            if network_id.is_none_or(|network_id| network_id == id) {
                addresses.remove(sandbox_id);
            }
            !addresses.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::AddressRequest::{Dynamic, Isolated, Static};
    use super::*;
    use crate::network::DEFAULT_NETWORK_NAME;

    /// Returns a network with the host addresses 192.0.2.1 (the gateway) to 192.0.2.6.
    fn network(name: &str) -> Network {
        Network {
            id: name.to_owned(),
            name: name.to_owned(),
            created_at: 0,
            subnet: "192.0.2.0/29".parse().unwrap(),
            gateway: host(1),
            range: None,
            reserved: Vec::new(),
            subnet6: None,
            gateway6: None,
            bridge: Default::default(),
            lan: None,
            extra_subnets: Vec::new(),
            is_internal: false,
            is_reachable: true,
            request: Default::default(),
        }
    }

    fn host(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(192, 0, 2, number)
    }

    /// Allocates until the pool is exhausted and returns the last octets.
    fn exhaust(allocator: &mut Allocator, network: &Network, request: AddressRequest) -> Vec<u8> {
        let allocate = |n| allocator.allocate(network, &format!("{request:?}{n}"), request).ok();
        (0..8).map_while(allocate).map(|address| address.octets()[3]).collect()
    }

    #[test]
    fn addresses_are_stable_unique_and_reused_after_release() {
        let (mut allocator, app) = (Allocator::default(), network("app"));
        for _ in 0..2 {
            assert_eq!(allocator.allocate(&app, "a", Dynamic).unwrap(), host(2));
        }
        assert_eq!(exhaust(&mut allocator, &app, Dynamic), [3, 4, 5, 6]);
        let exhausted = allocator.allocate(&app, "b", Dynamic);
        assert!(matches!(exhausted, Err(SandboxError::AddressesExhausted(_))));
        allocator.release("a", None);
        assert_eq!(allocator.allocate(&app, "b", Dynamic).unwrap(), host(2));
    }

    #[test]
    fn range_and_reserved_addresses_limit_dynamic_addresses() {
        let range = Some("192.0.2.0/30".parse().unwrap());
        let ranged = Network { range, ..network("ranged") };
        let reserved = Network { reserved: vec![host(2), host(5)], ..network("reserved") };
        let mut allocator = Allocator::default();
        assert_eq!(exhaust(&mut allocator, &ranged, Dynamic), [2, 3]);
        assert_eq!(allocator.allocate(&ranged, "a", Static(host(6))).unwrap(), host(6));
        assert_eq!(exhaust(&mut allocator, &reserved, Dynamic), [3, 4, 6]);
    }

    #[test]
    fn extra_subnets_are_used_after_the_first() {
        let extra = crate::network::ExtraSubnet {
            subnet: "192.0.2.8/29".parse().unwrap(),
            gateway: Some(host(14)),
            range: None,
            reserved: [("router".to_owned(), host(10))].into(),
        };
        let range = Some("192.0.2.0/30".parse().unwrap());
        let lan = Network { range, extra_subnets: vec![extra], ..network("lan") };
        let mut allocator = Allocator::default();
        assert_eq!(allocator.allocate(&lan, "a", Static(host(12))).unwrap(), host(12));
        assert_eq!(exhaust(&mut allocator, &lan, Dynamic), [2, 3, 9, 11, 13]);
        assert_eq!(lan.subnet_of(host(12)).1, host(14));
    }

    #[test]
    fn static_address_must_be_available() {
        let app = Network { reserved: vec![host(5)], ..network("app") };
        let mut allocator = Allocator::default();
        for _ in 0..2 {
            assert_eq!(allocator.allocate(&app, "a", Static(host(4))).unwrap(), host(4));
        }
        for unavailable in [0, 1, 4, 5, 7] {
            let result = allocator.allocate(&app, "b", Static(host(unavailable)));
            assert!(matches!(result, Err(SandboxError::AddressInUse)), "{unavailable}");
        }
        let outside = allocator.allocate(&app, "b", Static(host(9)));
        assert!(matches!(outside, Err(SandboxError::Invalid(_))));
        assert_eq!(allocator.get("app", "b"), None);
    }

    #[test]
    fn isolated_and_regular_addresses_are_disjoint() {
        let (mut allocator, bridge) = (Allocator::default(), network(DEFAULT_NETWORK_NAME));
        assert!(allocator.allocate(&bridge, "a", Static(host(5))).is_err());
        assert_eq!(exhaust(&mut allocator, &bridge, Dynamic), [2, 3]);
        assert_eq!(exhaust(&mut allocator, &bridge, Isolated), [5, 6]);
        assert!(allocator.allocate(&network("app"), "a", Isolated).is_err());
    }

    #[test]
    fn restored_address_is_retained_when_stale_duplicate_is_released() {
        let (mut allocator, app) = (Allocator::default(), network("app"));
        allocator.insert("app", "running", host(2));
        allocator.insert("app", "stale", host(2));
        assert_eq!(allocator.allocate(&app, "running", Static(host(2))).unwrap(), host(2));
        allocator.release("stale", None);
        assert_eq!(allocator.allocate(&app, "new", Dynamic).unwrap(), host(3));
    }

    #[test]
    fn release_from_one_network_retains_other_addresses() {
        let mut allocator = Allocator::default();
        allocator.insert("front", "a", host(2));
        allocator.insert("back", "a", host(3));
        allocator.release("a", Some("front"));
        assert_eq!(["front", "back"].map(|id| allocator.get(id, "a")), [None, Some(host(3))]);
    }
}
