//! The host alias: 172.17.0.1, the address at which containers reach their host under Docker.
//!
//! Users have put that address in connection strings and in `listen` settings, and 172.16.0.0/12 in
//! allow lists. So the host's end of every uplink has the alias, and a network gives its connections
//! to the alias a source in [`SOURCE_RANGE`]. The network translates the source, not the host, so
//! that the host's firewall sees the same client as the server does.
//!
//! Docker's own bridge may have the alias at the same time. Linux permits an address on several
//! links, and Docker's choice of subnets ignores routes through a gateway, which ours are.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use crate::error::Result;
use crate::kernel::netns::NetNs;
use crate::kernel::sysctl;
use crate::naming::UPLINK_PEER;
use crate::netlink::link::Links;
use crate::uplink::{self, Slot};

pub(crate) const ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 1);
/// Source addresses of connections to the alias, one for each uplink. They are at the end of
/// [`SUBNET`], because Docker and this daemon assign addresses to containers from its start.
pub(crate) const SOURCE_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(172, 17, 240, 0), 20);
/// Subnet of Docker's default bridge.
const SUBNET: Ipv4Net = Ipv4Net::new_assert(ADDRESS, 16);
const DOCKER_BRIDGE: &str = "docker0";
/// An address in [`SUBNET`] that is neither the alias nor a source.
const FIRST_CONTAINER: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 2);

/// Returns the source address of a network's connections to the alias.
pub(crate) fn source(slot: Slot) -> Ipv4Addr {
    Ipv4Addr::from_bits(SOURCE_RANGE.network().to_bits() + u32::from(slot))
}

/// Returns whether the host can take the alias and the sources from no other machine. That is not
/// the case if one of its `routes` leads to a LAN, VPC or VPN in 172.17.0.0/16.
pub(crate) async fn is_available(host: &Links, routes: &[Ipv4Net]) -> Result<bool> {
    if !routes.iter().any(|route| route.contains(&SUBNET) || SUBNET.contains(route)) {
        return Ok(true);
    }

    let Some(bridge) = host.find(DOCKER_BRIDGE).await? else { return Ok(false) };
    let route = host.lookup_route(FIRST_CONTAINER).await;
    Ok(route.is_ok_and(|route| route.link == bridge.index))
}

/// Adds the alias and the route to its source to an uplink. Returns whether either was missing.
pub(crate) async fn ensure(host: &Links, network: &NetNs, link: u32, slot: Slot) -> Result<bool> {
    let was_missing = host.ensure_host_scoped_address(link, ADDRESS).await?;
    let route = host.lookup_route(source(slot)).await;
    if !was_missing && route.is_ok_and(|route| route.link == link) {
        return Ok(false);
    }

    sysctl::write(network, sysctl::host_alias_settings(UPLINK_PEER)).await?;

    // A UDP server on 0.0.0.0 replies from the route's source, and the client expects the alias.
    host.set_route_from(source(slot).into(), uplink::network_end(slot), link, ADDRESS).await?;
    Ok(true)
}

/// Undoes [`ensure`] on the uplink with this name, if the uplink exists.
pub(crate) async fn remove(host: &Links, name: &str, slot: Slot) -> Result<()> {
    let Some(link) = host.find(name).await? else { return Ok(()) };
    host.delete_route(source(slot).into()).await?;
    host.delete_address(link.index, ADDRESS).await
}
