//! Links the namespace of a *placeholder* to that of a *gateway*, so that all IPv4 traffic for the
//! placeholder's addresses reaches a *target* on one of the gateway's networks. The networks of the
//! two namespaces may have the same subnets. See `docs/design/migration.md`.
//!
//! The placeholder replaces the source with a link-local address that is unique in the gateway. The
//! gateway replaces the destination with the target, and masquerades.
//!
//! The placeholder must not translate the destination. Docker redirects a published port to its
//! target port in the container's namespace, and a connection has only one destination NAT. The
//! packets are therefore marked, and a policy route that precedes the local table forwards them.
//!
//! All state is in the two namespaces, and the veth pair disappears with either of them.

mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use crate::error::{Context, NetError, Result};
use crate::kernel::netns::NetNs;
use crate::kernel::sysctl;
use crate::naming;
use crate::netfilter::batch::Batch;
use crate::netfilter::conntrack::ConntrackTable;
use crate::netlink::link::{Link, Links, Mac, Neighbor, Route, Selector, Veth};

/// Name of the placeholder's end. The main routing table has a route through it only while the link
/// is complete, which a process without privileges can check.
pub const PLACEHOLDER_LINK: &str = "gateway0";
/// Name prefix of the gateway's ends. The slot follows it.
const GATEWAY_LINK_PREFIX: &str = "placeholder";
const PLACEHOLDER_MAC: Mac = naming::ROUTER_MAC;

/// The placeholders' addresses, indexed by slot. Does not overlap the ranges of uplinks.
const ADDRESS_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 64, 0), 23);
/// Maximum number of placeholders per gateway.
const MAX_SLOTS: u32 = 512;
/// The next hop of every placeholder. Only a static neighbor entry has this address.
const NEXT_HOP: Ipv4Addr = Ipv4Addr::new(169, 254, 66, 1);
/// Mark of the packets that a placeholder forwards to the gateway.
const FORWARD_MARK: u16 = 1;

/// The namespace of a gateway.
#[derive(Debug)]
pub struct Gateway {
    links: Links,
}

/// The index of a placeholder in its gateway.
#[derive(Clone, Copy, Debug)]
struct Slot(u32);

impl Slot {
    fn link_name(self) -> String {
        format!("{GATEWAY_LINK_PREFIX}{}", self.0)
    }

    fn address(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(ADDRESS_RANGE.network().to_bits() + self.0)
    }

    fn of(link: &Link) -> Option<Self> {
        link.name.strip_prefix(GATEWAY_LINK_PREFIX)?.parse().ok().map(Self)
    }
}

impl Gateway {
    /// Opens the namespace without changing it. The value keeps the namespace alive.
    pub async fn open(ns: &NetNs) -> Result<Self> {
        Ok(Self { links: Links::open(ns).await? })
    }

    /// Returns the subnets of the gateway's overlay networks.
    pub async fn subnets(&self) -> Result<Vec<Ipv4Net>> {
        let routes = self.links.routes().await?;

        // Docker's default route uses `docker_gwbridge`, which leads to the host. Our subnets are
        // never on-link, so this does not match them.
        let host_bridge = match routes.get(&Ipv4Net::default()) {
            Some(&Route::Via { link, .. }) => Some(Route::Link { link }),
            _ => None,
        };

        let mut subnets = Vec::new();
        for (subnet, route) in routes {
            let is_subnet = (1..subnet.max_prefix_len()).contains(&subnet.prefix_len());
            if is_subnet && Some(route) != host_bridge {
                subnets.push(subnet);
            }
        }
        Ok(subnets)
    }

    /// Sends the new connections of `placeholder` to `target`. Existing connections continue only if
    /// their server is `target` or in `other_servers`. `id` identifies the placeholder.
    ///
    /// Adopts or completes an existing link, and replaces one to another gateway. Calls for the same
    /// gateway must not overlap.
    pub async fn join(
        &mut self,
        id: &str,
        placeholder: &NetNs,
        target: Ipv4Addr,
        other_servers: &[Ipv4Addr],
    ) -> Result<()> {
        let placeholder = Links::open(placeholder).await?;
        let gateway_links = self.links.list().await?;
        let placeholder_links = placeholder.list().await?;

        let mac = naming::gateway_link_mac(id);
        let existing = gateway_links.iter().find(|link| link.mac == Some(mac)).and_then(Slot::of);
        let has_peer = placeholder_links.iter().any(|link| link.name == PLACEHOLDER_LINK);
        let slot = match existing {
            Some(slot) => slot,
            None => free_slot(&gateway_links)?,
        };
        let mtu = smallest_mtu(gateway_links.iter().chain(&placeholder_links));

        // The filters come first, so that neither namespace is ever a router between its networks.
        commit(self.links.ns(), rules::gateway(slot, target)).await?;
        commit(placeholder.ns(), rules::placeholder()).await?;

        if existing.is_none() || !has_peer {
            placeholder.delete(PLACEHOLDER_LINK).await?;
            let veth = Veth {
                name: &slot.link_name(),
                mac: Some(mac),
                bridge: None,
                peer: PLACEHOLDER_LINK,
                peer_mac: Some(PLACEHOLDER_MAC),
                peer_ns: placeholder.ns(),
                mtu,
                gso_max_size: None,
            };
            self.links.add_veth(&veth).await?;
        }
        placeholder.set_up(PLACEHOLDER_LINK).await?;
        self.configure_gateway_end(slot).await?;

        if let Some(mtu) = mtu {
            clamp_mss(self.links.ns(), &slot.link_name(), mtu).await?;
            clamp_mss(placeholder.ns(), PLACEHOLDER_LINK, mtu).await?;
        }

        let servers = other_servers.iter().copied().chain([target]).collect();
        self.delete_flows_except(slot, servers).await?;
        configure_placeholder_end(&placeholder, slot, mac).await
    }

    async fn configure_gateway_end(&self, slot: Slot) -> Result<()> {
        let name = slot.link_name();
        let address = slot.address();
        self.links.set_up(&name).await?;
        self.links.wait_ready(&name).await?;
        sysctl::write(self.links.ns(), sysctl::gateway_link_settings(&name)).await?;

        let link = self.links.index(&name).await?;
        self.links.set_neighbor(link, Neighbor::Address { address, mac: PLACEHOLDER_MAC }).await?;
        self.links.set_route(address.into(), Route::Link { link }).await
    }

    /// Deletes the flows from a slot to all but `servers`. A UDP client would otherwise keep sending
    /// to a previous target.
    async fn delete_flows_except(&self, slot: Slot, servers: BTreeSet<Ipv4Addr>) -> Result<()> {
        let flows = ConntrackTable::open(self.links.ns()).await?;
        let deleted = flows.delete_ipv4(move |flow| {
            flow.original.source == slot.address() && !servers.contains(&flow.reply.source)
        });
        deleted.await.map(drop)
    }
}

/// Returns whether a placeholder has a complete link to any gateway.
pub async fn is_joined(placeholder: &NetNs) -> Result<bool> {
    let routes = Links::open(placeholder).await?.routes().await?;
    Ok(routes.contains_key(&NEXT_HOP.into()))
}

async fn configure_placeholder_end(links: &Links, slot: Slot, gateway_mac: Mac) -> Result<()> {
    links.wait_ready(PLACEHOLDER_LINK).await?;
    sysctl::write(links.ns(), sysctl::placeholder_link_settings(PLACEHOLDER_LINK)).await?;

    let link = links.index(PLACEHOLDER_LINK).await?;
    links.add_host_address(link, slot.address().into()).await?;
    links.set_neighbor(link, Neighbor::Address { address: NEXT_HOP, mac: gateway_mac }).await?;

    let route = Route::Via { gateway: NEXT_HOP, link };
    links.set_policy_route(Selector::Mark(FORWARD_MARK), Some(route)).await?;
    links.defer_local_table().await?;

    // This route marks the link as complete.
    links.set_route(NEXT_HOP.into(), Route::Link { link }).await
}

fn free_slot(gateway_links: &[Link]) -> Result<Slot> {
    let used: BTreeSet<u32> =
        gateway_links.iter().filter_map(Slot::of).map(|slot| slot.0).collect();
    (0..MAX_SLOTS).find(|slot| !used.contains(slot)).map(Slot).ok_or_else(|| {
        NetError::Invalid(format!(
            "the gateway has reached the maximum of {MAX_SLOTS} placeholders"
        ))
    })
}

/// Returns the MTU for a new pair. With the smallest one of both namespaces, a packet that is too
/// large is rejected before it crosses the pair, in the namespace that has a route to its sender.
fn smallest_mtu<'a>(links: impl Iterator<Item = &'a Link>) -> Option<u32> {
    let networks = links.filter(|link| {
        link.up && link.name != "lo" && link.name != PLACEHOLDER_LINK && Slot::of(link).is_none()
    });
    networks.map(|link| link.mtu).min()
}

/// Saves TCP the discovery of the path MTU. Recent kernels do not permit this in a user namespace,
/// but the rule in one of the two namespaces suffices.
async fn clamp_mss(ns: &NetNs, link: &str, mtu: u32) -> Result<()> {
    match commit(ns, rules::clamp_mss(link, mtu)).await {
        Err(error) if error.errno() == Some(libc::EPERM) => Ok(()),
        other => other,
    }
}

async fn commit(ns: &NetNs, batch: Batch) -> Result<()> {
    let result = ns.run(move || batch.commit_in_current_ns()).await?;
    result.context(|| "set rules of gateway link".to_owned())
}
