//! The IPv6 addresses, routes and neighbours of a network: the same as for IPv4, with the addresses that follow from the IPv4
//! ones. All neighbours are known beforehand, so there is neither neighbour discovery nor duplicate address detection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::Ipv6Net;

use super::Network;
use super::interfaces::{Interfaces, LocalEndpointLink};
use crate::change::{Changes, ObjectKind};
use crate::error::Result;
use crate::map_diff::differences;
use crate::naming;
use crate::netlink::link::{Neighbor6, Route6};
use crate::table::{Ipv6Subnet, NetworkTable, RemoteEndpoint};

/// Routes and neighbours.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ipv6Routing {
    pub routes: BTreeMap<Ipv6Net, Route6>,
    /// With the index of the interface.
    neighbors: BTreeSet<(u32, Neighbor6)>,
}

impl Ipv6Routing {
    /// What the table asks for.
    pub fn desired(table: &NetworkTable, subnet: Ipv6Subnet, interfaces: &Interfaces) -> Self {
        let mut desired = Self::default();
        desired.routes.insert(subnet.subnet.trunc(), Route6::Unreachable);
        if let Some(link) = interfaces.vxlan {
            desired.add_nodes(table, subnet, link);
        }
        let containers = interfaces.containers.iter();
        containers
            .for_each(|(address, local_link)| desired.add_container(subnet, *address, local_link));
        desired
    }

    /// Adds the other nodes and their containers, on the link to them.
    fn add_nodes(&mut self, table: &NetworkTable, subnet: Ipv6Subnet, link: u32) {
        for peer in &table.peers {
            let address = subnet.derive_address(peer.node_address);
            let mac = naming::node_mac(peer.node_address);
            self.neighbors.insert((link, Neighbor6 { address, mac }));
            self.routes.insert(Ipv6Net::from(address), Route6::Link { link });
        }
        let route = |endpoint: &RemoteEndpoint| {
            let gateway = subnet.derive_address(endpoint.node_address);
            (Ipv6Net::from(subnet.derive_address(endpoint.address)), Route6::Via { gateway, link })
        };
        // Collecting sorts them once, which is faster than inserting one by one: there may be very many.
        let mut routes: BTreeMap<_, _> = table.endpoints.iter().map(route).collect();
        routes.append(&mut self.routes);
        self.routes = routes;
    }

    /// Adds a container of this node, on its link.
    pub fn add_container(
        &mut self,
        subnet: Ipv6Subnet,
        address: Ipv4Addr,
        local_link: &LocalEndpointLink,
    ) {
        let LocalEndpointLink { link, mac, ref extra } = *local_link;
        for address in ipv6_addresses(subnet, address, extra) {
            self.routes.insert(Ipv6Net::from(address), Route6::Link { link });
            self.neighbors.insert((link, Neighbor6 { address, mac }));
        }
    }

    /// Leaves out the routes to a container, which go with its link.
    pub fn remove_container(&mut self, subnet: Ipv6Subnet, address: Ipv4Addr, extra: &[IpAddr]) {
        for address in ipv6_addresses(subnet, address, extra) {
            self.routes.remove(&Ipv6Net::from(address));
        }
    }
}

/// The address that follows from the IPv4 one, and those that the container was given beside it.
fn ipv6_addresses(
    subnet: Ipv6Subnet,
    address: Ipv4Addr,
    extra: &[IpAddr],
) -> impl Iterator<Item = Ipv6Addr> {
    let extra = extra.iter().filter_map(|address| match address {
        IpAddr::V4(_) => None,
        IpAddr::V6(address) => Some(*address),
    });
    [subnet.derive_address(address)].into_iter().chain(extra)
}

impl Network {
    /// Reads routes and neighbours from the kernel.
    pub(super) async fn read_ipv6_routing(&self) -> Result<Ipv6Routing> {
        let neighbors = self.links.neighbors6().await?.into_iter().collect();
        let mut routes = self.links.routes6().await?;
        // The kernel makes routes for the addresses on lo itself.
        for address in self.record.ipv6.iter().flat_map(|subnet| self.local_ipv6_addresses(*subnet))
        {
            routes.remove(&Ipv6Net::from(address));
        }
        Ok(Ipv6Routing { routes, neighbors })
    }

    /// Adds missing routes and neighbours, and corrects wrong routes.
    pub(super) async fn add_ipv6_routing(
        &self,
        current: &Ipv6Routing,
        desired: &Ipv6Routing,
        changes: &mut Changes,
    ) -> Result<()> {
        for (link, entry) in desired.neighbors.difference(&current.neighbors) {
            self.links.set_neighbor6(*link, *entry).await?;
            changes.record(ObjectKind::Neighbor, entry.address);
        }
        let changed = differences(&current.routes, &desired.routes);
        let updates: Vec<_> = changed.filter_map(|(to, _, new)| Some((*to, *new?))).collect();
        if !updates.is_empty() {
            updates.iter().for_each(|(to, _)| changes.record(ObjectKind::Route, to));
            self.links.set_routes6(updates).await?;
        }
        Ok(())
    }

    /// Deletes routes and neighbours that are not wanted any more.
    pub(super) async fn remove_stale_ipv6_routing(
        &self,
        old: &Ipv6Routing,
        desired: &Ipv6Routing,
        vxlan: Option<u32>,
        changes: &mut Changes,
    ) -> Result<()> {
        let changed = differences(&old.routes, &desired.routes);
        for (to, ..) in changed.filter(|(_, _, new)| new.is_none()) {
            self.links.delete_route6(*to).await?;
            changes.record(ObjectKind::Route, to);
        }
        let stale = old.neighbors.difference(&desired.neighbors);
        for (link, entry) in stale.filter(|(link, _)| Some(*link) == vxlan) {
            self.links.delete_neighbor6(*link, *entry).await?;
            changes.record(ObjectKind::Neighbor, entry.address);
        }
        Ok(())
    }

    /// The addresses of the gateway and of this node.
    fn local_ipv6_addresses(&self, subnet: Ipv6Subnet) -> [Ipv6Addr; 2] {
        [subnet.gateway, subnet.derive_address(self.record.node_address)]
    }

    /// Makes the addresses of the gateway and of this node the only ones of `lo`.
    pub(super) async fn sync_ipv6_addresses(
        &self,
        subnet: Ipv6Subnet,
        lo: u32,
        changes: &mut Changes,
    ) -> Result<()> {
        let current = self.links.addresses6().await?;
        let desired = self.local_ipv6_addresses(subnet);
        for address in desired.iter().filter(|a| !current.contains(&(lo, **a))) {
            self.links.add_address_by_index(lo, IpAddr::V6(*address), 128, true).await?;
            changes.record(ObjectKind::Address, address);
        }
        let stale = |(link, address): &&(u32, Ipv6Addr)| {
            *link == lo && !address.is_loopback() && !desired.contains(address)
        };
        for (link, address) in current.iter().filter(stale) {
            self.links.delete_address6(*link, *address).await?;
            changes.record(ObjectKind::Address, address);
        }
        Ok(())
    }
}
