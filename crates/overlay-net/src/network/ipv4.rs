//! Computes the desired IPv4 routes and neighbor entries of a network's namespace. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;

use super::interfaces::{Interfaces, LocalEndpointLink, Uplink};
use crate::naming;
use crate::netlink::link::{Neighbor, Route};
use crate::table::NetworkTable;

/// IPv4 routes, neighbor entries and forwarding entries.
#[derive(Clone, Debug, Default)]
pub(super) struct Ipv4Routing {
    pub routes: BTreeMap<Ipv4Net, Route>,
    /// Entries paired with their interface index.
    pub neighbors: BTreeSet<(u32, Neighbor)>,
}

impl Ipv4Routing {
    /// Computes the desired routing for `table`. A local container takes precedence over a stale
    /// table entry that assigns its address to another node.
    pub fn desired(table: &NetworkTable, interfaces: &Interfaces) -> Self {
        let mut desired = Self::default();

        // Reject unassigned addresses immediately so that they are never routed through the uplink.
        for subnet in table.subnets() {
            desired.routes.insert(subnet.trunc(), Route::Unreachable);
        }

        if let Some(link) = interfaces.vxlan {
            desired.add_nodes(table, link);
        }
        if let Some(Uplink { index: link, gateway, .. }) = interfaces.uplink {
            desired.routes.insert(Ipv4Net::from(gateway), Route::Link { link });
            desired.routes.insert(Ipv4Net::default(), Route::Via { gateway, link });
        }
        for (address, local_link) in &interfaces.containers {
            desired.add_container(*address, local_link);
        }

        desired
    }

    /// Adds entries for the other nodes and their containers via `link`.
    fn add_nodes(&mut self, table: &NetworkTable, link: u32) {
        for peer in &table.peers {
            let address = peer.node_address;
            let mac = naming::node_mac(address);
            self.neighbors.insert((link, Neighbor::Address { address, mac }));
            if !table.encrypted
                && let IpAddr::V4(underlay_address) = peer.underlay
            {
                self.neighbors.insert((link, Neighbor::Fdb { mac, node: underlay_address }));
            }
            self.routes.insert(Ipv4Net::from(address), Route::Link { link });
        }

        // There may be many endpoints. Collecting sorts them once, which is faster than individual
        // inserts.
        let mut routes: BTreeMap<_, _> = table
            .endpoints
            .iter()
            .map(|endpoint| {
                let route = Route::Via { gateway: endpoint.node_address, link };
                (Ipv4Net::from(endpoint.address), route)
            })
            .collect();
        // For equal keys, `append` keeps its argument's entry, so the earlier routes take
        // precedence.
        routes.append(&mut self.routes);
        self.routes = routes;
    }

    /// Adds the routes and neighbor entries of a local container.
    pub fn add_container(&mut self, address: Ipv4Addr, local_link: &LocalEndpointLink) {
        let LocalEndpointLink { link, mac, ref secondary_addresses } = *local_link;
        for address in [address].into_iter().chain(ipv4_addresses(secondary_addresses)) {
            self.routes.insert(Ipv4Net::from(address), Route::Link { link });
            self.neighbors.insert((link, Neighbor::Address { address, mac }));
        }
    }

    /// Removes a container's routes from this set. The kernel deletes them together with the link.
    pub fn remove_container(&mut self, address: Ipv4Addr, secondary: &[IpAddr]) {
        for address in [address].into_iter().chain(ipv4_addresses(secondary)) {
            self.routes.remove(&Ipv4Net::from(address));
        }
    }
}

fn ipv4_addresses(addresses: &[IpAddr]) -> impl Iterator<Item = Ipv4Addr> {
    addresses.iter().filter_map(|address| match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{Attachment, Peer};
    use crate::testbed::sample_table;

    #[test]
    fn local_container_overrides_remote_entry() {
        let address: Ipv4Addr = "10.0.1.9".parse().unwrap();
        let local_link = LocalEndpointLink::new(&Attachment::new("net1", address), address, 7);
        let containers = BTreeMap::from([(address, local_link)]);
        let interfaces = Interfaces { vxlan: Some(3), uplink: None, containers };
        let desired = Ipv4Routing::desired(&sample_table(), &interfaces);
        assert_eq!(desired.routes[&Ipv4Net::from(address)], Route::Link { link: 7 });
    }

    #[test]
    fn remote_container_is_routed_via_its_node() {
        let interfaces = Interfaces { vxlan: Some(3), ..Interfaces::default() };
        let desired = Ipv4Routing::desired(&sample_table(), &interfaces);
        let gateway = "10.0.1.3".parse().unwrap();
        assert_eq!(
            desired.routes[&"10.0.1.9/32".parse().unwrap()],
            Route::Via { gateway, link: 3 }
        );
        let mac = naming::node_mac(gateway);
        let node = "192.0.2.2".parse().unwrap();
        assert!(desired.neighbors.contains(&(3, Neighbor::Fdb { mac, node })));
        assert!(desired.neighbors.contains(&(3, Neighbor::Address { address: gateway, mac })));
    }

    #[test]
    fn duplicate_underlay_address_does_not_hijack_traffic() {
        let impostor = Peer {
            id: "n3".to_owned(),
            underlay: "192.0.2.2".parse().unwrap(),
            node_address: "10.0.1.4".parse().unwrap(),
            mtu: None,
        };
        for index in [0, 1] {
            let mut table = sample_table();
            table.peers.insert(index, impostor.clone());
            table.validate().unwrap();
            let interfaces = Interfaces { vxlan: Some(3), ..Interfaces::default() };
            let desired = Ipv4Routing::desired(&table, &interfaces);
            let gateway = "10.0.1.3".parse().unwrap();
            let route = Route::Via { gateway, link: 3 };
            assert_eq!(desired.routes[&"10.0.1.9/32".parse().unwrap()], route);
        }
    }
}
