//! All that leads packets through a network's namespace: routes, neighbours, forwarding entries and policy routes.
//!
//! What is wanted follows from the network's table. What is there is read from the kernel, or remembered from the last change, as
//! long as that was successful. The same steps turn either into what is wanted.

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

/// All routing of a namespace.
#[derive(Debug)]
pub(crate) struct Routing {
    ipv4: Ipv4Routing,
    /// Of networks that have IPv6.
    ipv6: Option<Ipv6Routing>,
    policy_routes: PolicyRoutes,
}

/// What the last successful change has left in the kernel.
#[derive(Debug)]
pub(crate) struct KernelState {
    pub interfaces: Interfaces,
    pub routing: Routing,
}

/// What a change has replaced, and is still to be removed.
#[derive(Debug)]
pub(crate) struct Replaced {
    pub routing: Routing,
    /// Backends that are gone, whether or not a route led to them.
    pub backends: Vec<Ipv4Addr>,
}

impl Routing {
    /// What the table asks for.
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

    /// Leaves out routes that lead to these interfaces.
    pub fn exclude_links(&mut self, links: &BTreeSet<u32>) {
        let keep = |route: &Route| !matches!(route, Route::Link { link } if links.contains(link));
        self.ipv4.routes.retain(|_, route| keep(route));
        let keep = |route: &Route6| !matches!(route, Route6::Link { link } if links.contains(link));
        if let Some(ipv6) = &mut self.ipv6 {
            ipv6.routes.retain(|_, route| keep(route));
        }
    }
}

impl Network {
    /// Notes that a container was attached, and that its routes were made.
    pub fn record_attached(&mut self, address: Ipv4Addr, local_link: LocalEndpointLink) {
        let Some(KernelState { interfaces, routing }) = &mut self.state else { return };
        routing.ipv4.add_container(address, &local_link);
        if let (Some(ipv6), Some(subnet)) = (&mut routing.ipv6, self.record.ipv6) {
            ipv6.add_container(subnet, address, &local_link);
        }
        interfaces.containers.insert(address, local_link);
    }

    /// Notes that a container is detached: its routes go with its interface.
    pub fn record_detached(&mut self, address: Ipv4Addr) {
        let Some(KernelState { interfaces, routing }) = &mut self.state else { return };
        let local_link = interfaces.containers.remove(&address);
        let extra = local_link.map(|local_link| local_link.extra).unwrap_or_default();
        routing.ipv4.remove_container(address, &extra);
        if let (Some(ipv6), Some(subnet)) = (&mut routing.ipv6, self.record.ipv6) {
            ipv6.remove_container(subnet, address, &extra);
        }
    }

    /// Reads the routing from the kernel.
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

    /// Adds what is missing of the wanted routing, and corrects what leads elsewhere.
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
        let changed = differences(&current.policy_routes, &desired.policy_routes);
        for (selector, route) in changed.filter_map(|(key, _, new)| Some((key, new?))) {
            self.links.set_policy_route(*selector, *route).await?;
            changes.record(ObjectKind::PolicyRoute, selector);
        }
        Ok(())
    }

    /// Removes what a change has replaced: first the connections of endpoints that are gone, then what led to them.
    ///
    /// The rules must not send anybody there any more. In any other order, a connection that is just being opened would find no
    /// route and be rejected, though other backends take it.
    pub async fn remove_replaced(
        &self,
        old: Replaced,
        current: &KernelState,
        changes: &mut Changes,
    ) -> Result<()> {
        let Replaced { routing: old, backends: mut removed } = old;
        let (routing, vxlan) = (&current.routing, current.interfaces.vxlan);
        let changed = differences(&old.ipv4.routes, &routing.ipv4.routes);
        let stale: Vec<_> =
            changed.filter(|(_, _, new)| new.is_none()).map(|(to, ..)| *to).collect();
        removed.extend(stale.iter().map(Ipv4Net::addr));
        self.delete_flows(removed).await?;
        for to in stale {
            self.links.delete_route(to).await?;
            changes.record(ObjectKind::Route, to);
        }
        let stale = old.ipv4.neighbors.difference(&routing.ipv4.neighbors);
        for (link, entry) in stale.filter(|(link, _)| Some(*link) == vxlan) {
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
        let changed = differences(&current.routes, &desired.routes);
        let updates: Vec<_> = changed.filter_map(|(to, _, new)| Some((*to, *new?))).collect();
        if !updates.is_empty() {
            updates.iter().for_each(|(to, _)| changes.record(ObjectKind::Route, to));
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
