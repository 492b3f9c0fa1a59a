//! Routing state of a network's namespace: routes, neighbor entries, forwarding entries and policy
//! routes.
//!
//! The desired state is derived from the network table. The current state is read from the kernel,
//! or cached from the last update if that update succeeded. The same reconciliation steps apply in
//! both cases.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::Network;
use super::interfaces::{Interfaces, LocalEndpointLink};
use super::ipv4::Ipv4Routing;
use super::ipv6::Ipv6Routing;
use super::policy_route::policy_routes;
use crate::change::{Changes, ObjectKind};
use crate::error::Result;
use crate::map_diff::differences;
use crate::netlink::link::{Neighbor, PolicyRoutes, Route, Route6};
use crate::table::{Ipv6Subnet, NetworkTable};

/// Complete routing state of a namespace.
#[derive(Debug)]
pub(crate) struct Routing {
    ipv4: Ipv4Routing,
    /// Set only for IPv6-enabled networks.
    ipv6: Option<Ipv6Routing>,
    policy_routes: PolicyRoutes,
}

/// Kernel state after the last successful update.
#[derive(Debug)]
pub(crate) struct KernelState {
    pub interfaces: Interfaces,
    pub routing: Routing,
}

/// State that was superseded by an update and is pending removal.
#[derive(Debug)]
pub(crate) struct ReplacedState {
    pub routing: Routing,
    /// Removed backends, whether or not they had a route.
    pub removed_backends: Vec<Ipv4Addr>,
    /// Endpoints that keep their routes, but lose the connections that they have not answered.
    pub unreachable: BTreeSet<Ipv4Addr>,
}

impl Routing {
    /// Computes the desired routing for `table`.
    pub fn desired(
        table: &NetworkTable,
        ipv6: Option<Ipv6Subnet>,
        interfaces: &Interfaces,
    ) -> Self {
        Self {
            ipv4: Ipv4Routing::desired(table, interfaces),
            ipv6: ipv6.map(|subnet| Ipv6Routing::desired(table, subnet, interfaces)),
            policy_routes: policy_routes(table, interfaces),
        }
    }

    /// Removes the routes through `links` from this set.
    pub fn exclude_links(&mut self, links: &BTreeSet<u32>) {
        self.ipv4
            .routes
            .retain(|_, route| !matches!(route, Route::Link { link } if links.contains(link)));
        if let Some(ipv6) = &mut self.ipv6 {
            ipv6.routes
                .retain(|_, route| !matches!(route, Route6::Link { link } if links.contains(link)));
        }
    }
}

impl Network {
    /// Updates the cached state after a container was attached and its routes were created.
    pub fn record_attached(&mut self, address: Ipv4Addr, local_link: LocalEndpointLink) {
        let Some(KernelState { interfaces, routing }) = &mut self.kernel_state else { return };
        routing.ipv4.add_container(address, &local_link);
        if let (Some(ipv6), Some(subnet)) = (&mut routing.ipv6, self.record.ipv6) {
            ipv6.add_container(subnet, address, &local_link);
        }
        interfaces.containers.insert(address, local_link);
    }

    /// Updates the cached state after a container was detached. The kernel deletes its routes
    /// together with the interface.
    pub fn record_detached(&mut self, address: Ipv4Addr) {
        let Some(KernelState { interfaces, routing }) = &mut self.kernel_state else { return };
        let local_link = interfaces.containers.remove(&address);
        let secondary =
            local_link.map(|local_link| local_link.secondary_addresses).unwrap_or_default();

        routing.ipv4.remove_container(address, &secondary);
        if let (Some(ipv6), Some(subnet)) = (&mut routing.ipv6, self.record.ipv6) {
            ipv6.remove_container(subnet, address, &secondary);
        }
    }

    /// Reads the routing state from the kernel.
    pub(super) async fn read_routing(&self) -> Result<Routing> {
        let mut neighbors: BTreeSet<_> = self.links.neighbors().await?.into_iter().collect();
        neighbors.extend(self.links.fdb().await?);
        let routes = self.links.routes().await?;
        let ipv6 = match self.record.ipv6 {
            Some(_) => Some(self.read_ipv6_routing().await?),
            None => None,
        };
        let policy_routes = if self.record.ingress {
            self.links.policy_routes().await?
        } else {
            PolicyRoutes::new()
        };

        Ok(Routing { ipv4: Ipv4Routing { routes, neighbors }, ipv6, policy_routes })
    }

    /// Adds missing routing entries and replaces incorrect ones.
    pub(super) async fn add_routing(
        &self,
        current: &Routing,
        desired: &Routing,
        changes: &mut Changes,
    ) -> Result<()> {
        self.add_ipv4_routing(&current.ipv4, &desired.ipv4, changes).await?;
        if let (Some(current), Some(desired)) = (&current.ipv6, &desired.ipv6) {
            self.add_ipv6_routing(current, desired, changes).await?;
        }

        for (selector, _, new) in differences(&current.policy_routes, &desired.policy_routes) {
            let Some(route) = new else { continue };
            self.links.set_policy_route(*selector, *route).await?;
            changes.record(ObjectKind::PolicyRoute, selector);
        }
        Ok(())
    }

    /// Removes superseded state: first the conntrack entries of removed endpoints, then their
    /// routes.
    ///
    /// The rules must already have stopped selecting these endpoints. If a route were deleted while
    /// a rule or a conntrack entry still led to its endpoint, a new connection would be rejected
    /// even though other backends are available.
    pub async fn remove_replaced(
        &self,
        old: ReplacedState,
        current: &KernelState,
        changes: &mut Changes,
    ) -> Result<()> {
        let ReplacedState { routing: old, removed_backends: mut removed_addresses, unreachable } =
            old;
        let routing = &current.routing;
        let vxlan = current.interfaces.vxlan;

        let mut stale_routes = Vec::new();
        for (to, _old, new) in differences(&old.ipv4.routes, &routing.ipv4.routes) {
            if new.is_none() {
                stale_routes.push(*to);
            }
        }
        removed_addresses.extend(stale_routes.iter().map(Ipv4Net::addr));
        removed_addresses.sort_unstable();
        removed_addresses.dedup();
        self.delete_flows(removed_addresses).await?;
        self.delete_unanswered_flows(unreachable).await?;

        for to in stale_routes {
            self.links.delete_route(to).await?;
            changes.record(ObjectKind::Route, to);
        }

        // Only entries on the trunk need deleting. Those of a container disappear with its link.
        let stale_neighbors = old.ipv4.neighbors.difference(&routing.ipv4.neighbors);
        for (link, entry) in stale_neighbors.filter(|(link, _)| Some(*link) == vxlan) {
            self.links.delete_neighbor(*link, *entry).await?;
            changes.record(object_kind(entry), entry);
        }

        if let (Some(old), Some(desired)) = (&old.ipv6, &routing.ipv6) {
            self.remove_stale_ipv6_routing(old, desired, vxlan, changes).await?;
        }

        let desired = &routing.policy_routes;
        for selector in old.policy_routes.keys().filter(|key| !desired.contains_key(key)) {
            self.links.delete_policy_route(*selector).await?;
            changes.record(ObjectKind::PolicyRoute, selector);
        }
        Ok(())
    }

    async fn add_ipv4_routing(
        &self,
        current: &Ipv4Routing,
        desired: &Ipv4Routing,
        changes: &mut Changes,
    ) -> Result<()> {
        for (link, entry) in desired.neighbors.difference(&current.neighbors) {
            self.links.set_neighbor(*link, *entry).await?;
            changes.record(object_kind(entry), entry);
        }

        let mut updates = Vec::new();
        for (to, _, new) in differences(&current.routes, &desired.routes) {
            if let Some(route) = new {
                updates.push((*to, *route));
                changes.record(ObjectKind::Route, to);
            }
        }
        if !updates.is_empty() {
            self.links.set_routes(updates).await?;
        }
        Ok(())
    }
}

fn object_kind(entry: &Neighbor) -> ObjectKind {
    match entry {
        Neighbor::Address { .. } => ObjectKind::Neighbor,
        Neighbor::Fdb { .. } => ObjectKind::ForwardingEntry,
    }
}
