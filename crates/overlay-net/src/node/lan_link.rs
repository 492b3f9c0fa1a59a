//! The macvlan or ipvlan link that attaches a container to a LAN network. This crate's rules do not
//! apply to its traffic.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};

use super::{NodeNet, State};
use crate::change::{Changes, ObjectKind};
use crate::error::Result;
use crate::kernel::netns::NetNs;
use crate::kernel::sysctl;
use crate::naming;
use crate::netlink::link::{Links, NamespaceState, Route, Route6};
use crate::record::SandboxRecord;
use crate::table::{Attachment, Ipv6Subnet, LanNetwork};

/// Prefix lengths of link-local addresses.
const LINK_LOCAL_PREFIX_LEN: u8 = 16;
const LINK_LOCAL_PREFIX_LEN6: u8 = 64;

/// A sandbox's attachment to a LAN network.
pub(super) struct LanLink<'a> {
    sandbox_id: &'a str,
    network: &'a LanNetwork,
    pub attachment: &'a Attachment,
    address: Ipv4Addr,
    /// Name of the link in the container.
    interface: String,
    has_default_route: bool,
}

impl State {
    /// Returns the LAN attachments in `desired` that the sandbox does not have yet.
    pub(super) fn added_lans(&self, id: &str, desired: &[Attachment]) -> Vec<Attachment> {
        let mut added: Vec<Attachment> =
            desired.iter().filter(|attachment| attachment.lan.is_some()).cloned().collect();
        if let Some(sandbox) = self.sandboxes.get(id) {
            added.retain(|new| sandbox.record.attachments().all(|existing| existing != new));
        }
        added
    }

    /// Returns the LAN links of a sandbox.
    pub(super) fn lan_links<'a>(&self, record: &'a SandboxRecord) -> Vec<LanLink<'a>> {
        let default = self.default_attachment(record);

        let mut links = Vec::new();
        for (position, attachment) in record.links.iter().enumerate() {
            if let Some(attachment) = attachment
                && let Some(network) = &attachment.lan
                && let IpAddr::V4(address) = attachment.address
            {
                links.push(LanLink {
                    sandbox_id: &record.id,
                    network,
                    attachment,
                    address,
                    interface: record.interface_name(position),
                    has_default_route: default == Some(attachment),
                });
            }
        }
        links
    }
}

impl NodeNet {
    /// Creates the links of the LAN attachments in `added`. Older links are left to the periodic
    /// repair, so that a missing parent interface does not prevent a running container from being
    /// restored.
    pub(super) async fn connect_lan_links(
        &self,
        state: &State,
        id: &str,
        added: &[Attachment],
    ) -> Result<()> {
        if added.is_empty() {
            return Ok(());
        }
        let Some(sandbox) = state.sandboxes.get(id) else { return Ok(()) };
        let Some(ns) = &sandbox.ns else { return Ok(()) };

        let container = Links::open(ns).await?;
        for link in state.lan_links(&sandbox.record) {
            if added.contains(link.attachment) {
                self.create_lan_link(state, &link, &container).await?;
                link.configure(&container).await?;
                link.set_default_route(&container).await?;
            }
        }
        Ok(())
    }

    /// Restores a sandbox's LAN links and their configuration. `observed` is the current state of
    /// its namespace `ns`.
    pub(super) async fn repair_lan_links(
        &self,
        state: &State,
        record: &SandboxRecord,
        ns: &NetNs,
        observed: &NamespaceState,
        changes: &mut Changes,
    ) -> Result<()> {
        for link in state.lan_links(record) {
            let needs_route =
                link.has_default_route && !observed.routes.contains_key(&Ipv4Net::default());
            if link.is_configured(observed) && !needs_route {
                continue;
            }

            let container = Links::open(ns).await?;
            if !observed.links.contains_key(&link.interface) {
                self.create_lan_link(state, &link, &container).await?;
            }
            link.configure(&container).await?;
            if needs_route {
                link.set_default_route(&container).await?;
            }
            changes.record(ObjectKind::Link, &link.interface);
        }
        Ok(())
    }

    /// Deletes LAN links from a sandbox's namespace, if it has one. A namespace is destroyed
    /// asynchronously, and until then its links would prevent the next container from using the
    /// same IP or MAC address.
    pub(super) async fn delete_lan_links(links: &[LanLink<'_>], ns: Option<&NetNs>) -> Result<()> {
        let Some(ns) = ns else { return Ok(()) };
        if links.is_empty() {
            return Ok(());
        }

        let container = Links::open(ns).await?;
        for link in links {
            container.delete(&link.temporary_name()).await?;
            container.delete(&link.interface).await?;
        }
        Ok(())
    }

    async fn create_lan_link(
        &self,
        state: &State,
        link: &LanLink<'_>,
        container: &Links,
    ) -> Result<()> {
        let options = &link.network.options;
        let network_id = &link.attachment.network_id;
        let parent = self.prepare_parent(state, link.sandbox_id, network_id, options).await?;

        let mac = match link.attachment.mac {
            None if options.kind.has_own_mac() => Some(naming::container_mac(link.address)),
            requested => requested,
        };

        // A crash may have left the link behind.
        let name = link.temporary_name();
        container.delete(&name).await?;

        let host = &self.inner.host.links;
        host.add_lan_link(&name, &parent, options.kind, mac, container.ns()).await?;
        container.rename(&name, &link.interface).await?;
        sysctl::write_values(container.ns(), link.sysctls()).await
    }
}

impl LanLink<'_> {
    /// Returns the name under which the link is created, because the host may have an interface
    /// with the final name.
    fn temporary_name(&self) -> String {
        naming::veth(&self.attachment.network_id, self.sandbox_id)
    }

    fn sysctls(&self) -> Vec<(String, String)> {
        let interface = &self.interface;
        // Announce the address, which neighbors may have cached with the MAC address of its
        // previous owner.
        let mut values = vec![(format!("ipv4/conf/{interface}/arp_notify"), "1".to_owned())];
        if self.network.ipv6.is_some() || self.attachment.extra.iter().any(IpAddr::is_ipv6) {
            values.push((format!("ipv6/conf/{interface}/disable_ipv6"), "0".to_owned()));
        }

        let requested = self.attachment.interface.sysctls.iter();
        values.extend(requested.map(|entry| (entry.path(interface), entry.value.clone())));
        values
    }

    /// Returns the static IPv6 address, or else the address derived from the IPv4 address.
    fn address6(&self, ipv6: Ipv6Subnet) -> Ipv6Addr {
        let static_address = self.attachment.extra.iter().find_map(|address| match address {
            IpAddr::V6(address) if ipv6.subnet.contains(address) => Some(*address),
            _ => None,
        });
        static_address.unwrap_or_else(|| ipv6.derive_address(self.address))
    }

    fn is_configured(&self, observed: &NamespaceState) -> bool {
        let Some(&(index, is_up)) = observed.links.get(&self.interface) else { return false };
        if !is_up || !observed.addresses.contains(&(index, self.address.into())) {
            return false;
        }

        self.network
            .ipv6
            .is_none_or(|ipv6| observed.addresses.contains(&(index, self.address6(ipv6).into())))
    }

    /// Assigns the addresses and brings the link up.
    async fn configure(&self, container: &Links) -> Result<()> {
        let name = &self.interface;
        container.add_address(name, self.address.into(), self.network.subnet.prefix_len()).await?;
        container.set_up(name).await?;

        for address in self.attachment.extra.iter().copied() {
            let prefix_len = match address {
                IpAddr::V4(_) => LINK_LOCAL_PREFIX_LEN,
                IpAddr::V6(address) if address.is_unicast_link_local() => LINK_LOCAL_PREFIX_LEN6,
                // This is the static address, which `configure_ipv6` adds.
                IpAddr::V6(_) => continue,
            };
            container.add_address(name, address, prefix_len).await?;
        }

        match self.network.ipv6 {
            Some(ipv6) => self.configure_ipv6(container, ipv6).await,
            None => Ok(()),
        }
    }

    /// Adds the IPv6 address and routes. Only LAN networks provide an IPv6 default route. If a
    /// container is on several external LAN networks, the one that is configured first keeps it.
    async fn configure_ipv6(&self, container: &Links, ipv6: Ipv6Subnet) -> Result<()> {
        let link = container.index(&self.interface).await?;
        let address = self.address6(ipv6);
        container.add_address_without_route(link, address.into(), ipv6.subnet.prefix_len()).await?;

        let mut routes = vec![(ipv6.subnet.trunc(), Route6::Link { link })];
        let existing = Links::read_namespace(container.ns()).await?.routes6;
        if self.network.is_external() && !existing.contains(&Ipv6Net::default()) {
            let route = if self.network.options.kind.uses_gateway() {
                Route6::Via { gateway: ipv6.gateway, link }
            } else {
                Route6::Link { link }
            };
            routes.push((Ipv6Net::default(), route));
        }

        container.set_routes6(routes).await?;
        // If the parent has no carrier, the address becomes usable later.
        let _ = container.wait_address6(address).await;
        Ok(())
    }

    /// Moves the IPv4 default route to this link if the link should carry it.
    pub(super) async fn set_default_route(&self, container: &Links) -> Result<()> {
        if !self.has_default_route {
            return Ok(());
        }

        let link = container.index(&self.interface).await?;
        let route = if self.network.options.kind.uses_gateway() {
            Route::Via { gateway: self.network.gateway, link }
        } else {
            Route::Link { link }
        };
        container.set_route(Ipv4Net::default(), route).await
    }
}
