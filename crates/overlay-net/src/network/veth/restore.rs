//! Restores missing configuration on the container-side end of a veth pair. Existing routes with a
//! different target are preserved, because a container with the privileges to change its network
//! may have set them intentionally.

use std::path::Path;

use ipnet::{Ipv4Net, Ipv6Net};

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
    /// Whether any IPv6 configuration is missing. Bringing a link down removes all of it, so it is
    /// restored as a unit.
    ipv6: bool,
}

impl VethLink<'_> {
    /// Compares the container-side end with its expected configuration. Returns `None` if it is
    /// complete.
    pub fn find_missing(&self, state: &NamespaceState) -> Option<MissingConfig> {
        // If this end is missing, so is its peer, and the network recreates the pair.
        let (link, up) = state.links.get(&self.interface).copied()?;

        let mut routes = self.routes(link);
        routes.retain(|(to, _)| !state.routes.contains_key(to));
        let source = Selector::Source(self.address);
        let missing = MissingConfig {
            link,
            link_down: !up,
            address: !state.addresses.contains(&(link, self.address.into())),
            gateway_neighbor: !state.neighbors.contains(&(link, self.network.gateway.into())),
            routes,
            policy_route: self.network.ingress && !state.policy_routes.contains(&source),
            ipv6: self.lacks_ipv6(state, link),
        };

        let nothing_missing = MissingConfig { link, ..MissingConfig::default() };
        if missing == nothing_missing { None } else { Some(missing) }
    }

    fn lacks_ipv6(&self, state: &NamespaceState, link: u32) -> bool {
        let Some(ipv6) = self.network.ipv6 else { return false };
        let address = ipv6.derive_address(self.address);

        !state.addresses.contains(&(link, address.into()))
            || !state.neighbors.contains(&(link, ipv6.gateway.into()))
            || !state.routes6.contains(&ipv6.subnet.trunc())
            || (self.has_default_route6 && !state.routes6.contains(&Ipv6Net::default()))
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
        let link = missing.link;

        if missing.link_down {
            container.set_up(&self.interface).await?;
            changes.record(ObjectKind::Link, &self.interface);
        }
        if missing.address {
            self.add_address(container, link).await?;
            changes.record(ObjectKind::Address, self.address);
        }
        if missing.gateway_neighbor {
            let address = self.network.gateway;
            container
                .set_neighbor(link, Neighbor::Address { address, mac: naming::ROUTER_MAC })
                .await?;
            changes.record(ObjectKind::Neighbor, address);
        }
        if !missing.routes.is_empty() {
            for (to, _) in &missing.routes {
                changes.record(ObjectKind::Route, to);
            }
            container.set_routes(missing.routes).await?;
        }
        if missing.policy_route {
            let source = Selector::Source(self.address);
            container.set_policy_route(source, Some(self.via_gateway(link))).await?;
            changes.record(ObjectKind::PolicyRoute, source);
        }

        if missing.ipv6
            && let Some(subnet) = self.network.ipv6
        {
            self.configure_ipv6(container, &self.interface, subnet).await?;
            // `configure_ipv6` restores only the derived address, so add the secondary ones too.
            for address in self.attachment.extra.iter().filter(|address| address.is_ipv6()) {
                container.add_host_address(link, *address).await?;
            }
            changes.record(ObjectKind::Address, subnet.derive_address(self.address));
        }
        Ok(())
    }
}
