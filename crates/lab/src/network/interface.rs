//! The interfaces, addresses and routes of a host.

use std::net::IpAddr;

use super::{BRIDGE, add_port, netns_command, site_bridge};
use crate::error::LabError;
use crate::layout::Layout;
use crate::record::{HostRecord, LabRecord};
use crate::subnet;
use crate::tool::run;

/// Creates a second interface with the same address on every host, as Docker's `docker0` has.
const EXTRA_INTERFACE_BATCH: &str = "link add eth1 type veth peer name eth1-peer\n\
    link set eth1-peer up\n\
    link set eth1 up\n\
    address add 172.31.0.1/24 dev eth1\n";

/// Connects a host's network namespace to its bridge, replacing any stale link from a previous
/// namespace.
pub(crate) fn connect(
    layout: &Layout,
    record: &LabRecord,
    host: &HostRecord,
) -> Result<(), LabError> {
    let pin = layout.namespace_pin(&host.name, "net");
    let router = record.router_of(host);
    let bridge = router.map_or_else(|| BRIDGE.to_owned(), site_bridge);
    add_port(layout, &bridge, &host.name, &pin, "eth0")?;

    // A host keeps its MAC address across reboots, so that its neighbors' ARP entries stay valid.
    let mac = host.address.octets().map(|octet| format!("{octet:02x}")).join(":");
    let mut batch = format!("link set lo up\nlink set eth0 address 02:4c:{mac} up\n");

    if let Some(site) = record.site_of(host) {
        if site.has_extra_interface {
            batch += EXTRA_INTERFACE_BATCH;
        }
        if let (Some(mtu), None) = (site.mtu, router) {
            batch += &format!("link set eth0 mtu {mtu}\n");
        }
    }

    batch += &address_batch(record, host);
    run(netns_command(&pin, "ip").args(["-batch", "-"]), &batch).map(drop)
}

/// Replaces the addresses that a host has in `old` with those in `new`, if they differ.
pub(crate) fn readdress(
    layout: &Layout,
    old: &LabRecord,
    new: &LabRecord,
    name: &str,
) -> Result<(), LabError> {
    let previous = addresses(old, old.host(name)?);
    let host = new.host(name)?;
    if previous == addresses(new, host) {
        return Ok(());
    }

    let mut batch = String::new();
    for address in previous {
        batch += &format!("address delete {} dev eth0\n", with_prefix(address));
    }
    batch += &address_batch(new, host);

    let pin = layout.namespace_pin(name, "net");
    run(netns_command(&pin, "ip").args(["-batch", "-"]), &batch).map(drop)
}

fn addresses(record: &LabRecord, host: &HostRecord) -> Vec<IpAddr> {
    let mut addresses = vec![record.local_address(host)];
    addresses.extend(record.ipv6_address(host).map(IpAddr::V6));
    addresses.dedup();
    addresses
}

/// Returns the commands that add the host's addresses and, in a site, its default routes.
fn address_batch(record: &LabRecord, host: &HostRecord) -> String {
    let mut batch = String::new();
    for address in addresses(record, host) {
        let flags = if address.is_ipv6() { "nodad" } else { "" };
        batch += &format!("address add {} dev eth0 {flags}\n", with_prefix(address));

        if record.site_of(host).is_some() {
            batch += &format!("route replace default via {}\n", gateway(record, host, address));
        }
    }
    batch
}

/// Returns the gateway for the family of `address`. Without a router, no host has that address, so
/// that no packet leaves the lab.
fn gateway(record: &LabRecord, host: &HostRecord, address: IpAddr) -> IpAddr {
    let unused = subnet::unused_gateway(&record.subnet);
    match record.router_of(host) {
        Some(index) => subnet::router_address(&record.private_subnet(index)).into(),
        None if address.is_ipv6() => subnet::to_ipv6(unused).into(),
        None => unused.into(),
    }
}

fn with_prefix(address: IpAddr) -> String {
    let prefix_len = if address.is_ipv6() { 64 } else { 24 };
    format!("{address}/{prefix_len}")
}
