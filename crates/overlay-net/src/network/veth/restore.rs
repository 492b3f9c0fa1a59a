//! Restores missing configuration on the container-side end of a veth pair. Existing routes with a different target are
//! preserved, because a container with the privileges to change its network may have set them intentionally.

use std::net::IpAddr;
use std::path::Path;

use ipnet::Ipv4Net;

use super::VethLink;
use crate::change::{Changes, ObjectKind};
use crate::error::Result;
use crate::kernel::netns::NetNs;
use crate::naming;
use crate::netlink::link::{Links, NamespaceState, Neighbor, Route, Selector};

/// Configuration that is missing from the container-side end.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MissingConfig {
    link: u32,
    link_down: bool,
    address: bool,
    gateway_neighbor: bool,
    routes: Vec<(Ipv4Net, Route)>,
    policy_route: bool,
    /// Whether any IPv6 configuration is missing. Bringing a link down removes all of it, so it is restored as a unit.
    ipv6: bool,
}

impl VethLink<'_> {
    /// Compares the container-side end with its expected configuration. Returns `None` if it is complete.
    pub fn find_missing(&self, state: &NamespaceState) -> Option<MissingConfig> {
        // If this end is missing, so is its peer, and the network recreates the pair.
        let (link, up) = state.links.get(&self.interface).copied()?;
        let is_assigned = |address: IpAddr| state.addresses.contains(&(link, address));
        let has_neighbor = |address: IpAddr| state.neighbors.contains(&(link, address));
        let source = Selector::Source(self.address);
        let routes = self.routes(link).into_iter();
        let missing = MissingConfig {
            link,
            link_down: !up,
            address: !is_assigned(self.address.into()),
            gateway_neighbor: !has_neighbor(self.network.gateway.into()),
            routes: routes.filter(|(to, _)| !state.routes.contains_key(to)).collect(),
            policy_route: self.network.ingress && !state.policy_routes.contains(&source),
            ipv6: self.network.ipv6.is_some_and(|ipv6| {
                let is_routed = state.routes6.contains(&ipv6.subnet.trunc());
                let has_address = is_assigned(ipv6.derive_address(self.address).into());
                !has_address || !has_neighbor(ipv6.gateway.into()) || !is_routed
            }),
        };
        (missing != MissingConfig { link, ..MissingConfig::default() }).then_some(missing)
    }

    /// Detects and restores missing configuration in the container namespace pinned at `pin`.
    pub async fn repair(&self, pin: &Path, changes: &mut Changes) -> Result<()> {
        let ns = NetNs::open(pin)?;
        match self.find_missing(&Links::read_namespace(&ns).await?) {
            Some(missing) => self.restore(&Links::open(&ns).await?, missing, changes).await,
            None => Ok(()),
        }
    }

    /// Restores the missing configuration. `container` is connected to the container's namespace.
    pub async fn restore(
        &self,
        container: &Links,
        missing: MissingConfig,
        changes: &mut Changes,
    ) -> Result<()> {
        let (link, eth) = (missing.link, self.interface.clone());
        if missing.link_down {
            container.set_up(&eth).await?;
            changes.record(ObjectKind::Link, &eth);
        }
        if missing.address {
            self.add_address(container, link).await?;
            changes.record(ObjectKind::Address, self.address);
        }
        if missing.gateway_neighbor {
            let (address, mac) = (self.network.gateway, naming::ROUTER_MAC);
            container.set_neighbor(link, Neighbor::Address { address, mac }).await?;
            changes.record(ObjectKind::Neighbor, address);
        }
        if !missing.routes.is_empty() {
            missing.routes.iter().for_each(|(to, _)| changes.record(ObjectKind::Route, to));
            container.set_routes(missing.routes).await?;
        }
        if missing.policy_route {
            let source = Selector::Source(self.address);
            container.set_policy_route(source, Some(self.via_gateway(link))).await?;
            changes.record(ObjectKind::PolicyRoute, source);
        }
        if let Some(subnet) = self.network.ipv6.filter(|_| missing.ipv6) {
            self.configure_ipv6(container, &eth, subnet).await?;
            for address in self.attachment.extra.iter().filter(|address| address.is_ipv6()) {
                container.add_address_by_index(link, *address, 128, true).await?;
            }
            changes.record(ObjectKind::Address, subnet.derive_address(self.address));
        }
        Ok(())
    }
}
