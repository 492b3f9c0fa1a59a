//! Finds the host's interface for a floating address, and assigns the address to it.
//!
//! The address is assigned without a subnet and as *deprecated*, so that the host never selects it
//! as a source. Its lifetime is short, so that a node whose daemon stays down, and whose routing
//! mesh becomes outdated, loses it. These properties also identify it after a restart.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::LinkAddr;

use crate::error::{Context, Result};
use crate::netlink::link::{Batch, Mac, dump_in_current_ns};
use crate::netlink::message::NO_FLAGS;

/// Time in seconds after which the kernel removes an address that is not renewed.
const LIFETIME_SECS: u32 = 30;

/// An Ethernet interface in the subnet of a floating address.
#[derive(Debug)]
pub(super) struct Interface {
    pub index: u32,
    pub name: String,
    pub mac: Mac,
    /// The address that binds a packet socket to the interface.
    pub link_addr: LinkAddr,
    /// Whether the interface is up and has a carrier.
    pub is_running: bool,
    pub assignment: Assignment,
    /// MAC addresses of all interfaces of the host.
    pub host_macs: BTreeSet<Mac>,
}

/// The state of the floating address on the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Assignment {
    None,
    Floating,
    /// Configured by another program.
    Static,
}

/// An address of the host.
struct HostAddress {
    link: u32,
    /// The address with its prefix length.
    net: IpNet,
    is_floating: bool,
}

impl Interface {
    /// Returns the interface in the subnet of `address`, preferring one that is running.
    pub fn find(address: IpAddr) -> Result<Option<Self>> {
        let addresses = list_addresses()?;
        let assignment = match addresses.iter().find(|known| known.net.addr() == address) {
            Some(known) if known.is_floating => Assignment::Floating,
            Some(_) => Assignment::Static,
            None => Assignment::None,
        };

        let entries = getifaddrs().context(|| "list links".to_owned())?;
        let links: Vec<(InterfaceAddress, LinkAddr)> = entries.filter_map(with_link_addr).collect();
        let host_macs: BTreeSet<Mac> = links.iter().filter_map(|(_, link)| link.addr()).collect();

        let mut candidates = Vec::new();
        for (entry, link_addr) in links {
            let index = link_addr.ifindex() as u32;
            let is_on_link =
                addresses.iter().any(|known| known.link == index && known.is_neighbor(address));
            let has_neighbors = entry.flags.contains(InterfaceFlags::IFF_BROADCAST)
                && !entry.flags.contains(InterfaceFlags::IFF_NOARP);

            if let Some(mac) = link_addr.addr().filter(|_| is_on_link && has_neighbors) {
                candidates.push(Self {
                    index,
                    name: entry.interface_name,
                    mac,
                    link_addr,
                    is_running: entry.flags.contains(InterfaceFlags::IFF_RUNNING),
                    assignment,
                    host_macs: host_macs.clone(),
                });
            }
        }
        Ok(candidates.into_iter().min_by_key(|interface| !interface.is_running))
    }

    /// Assigns `address` to the interface, or renews its lifetime.
    pub fn assign(&self, address: IpAddr) -> Result<()> {
        let mut lifetimes = AddressCacheInfo::default();
        lifetimes.ifa_valid = LIFETIME_SECS;

        let mut flags = AddressFlags::NoPrefixRoute;
        if address.is_ipv6() {
            // The election has replaced duplicate address detection.
            flags |= AddressFlags::NoDad;
        }

        let mut message = address_message(self.index, address);
        message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
        message.attributes.push(AddressAttribute::Flags(flags));
        let request = RouteNetlinkMessage::NewAddress(message);
        let batch = Batch::default().with_message(request, NLM_F_CREATE | NLM_F_REPLACE);
        batch.open_and_commit().context(|| format!("add address {address}"))
    }
}

impl HostAddress {
    fn parse(message: &AddressMessage) -> Option<Self> {
        let mut address = None;
        let mut is_short_lived = false;
        for attribute in &message.attributes {
            match attribute {
                // On a point-to-point link, `Address` is that of the peer.
                AddressAttribute::Local(local) => address = Some(*local),
                AddressAttribute::Address(other) => address = address.or(Some(*other)),
                AddressAttribute::CacheInfo(info) => {
                    is_short_lived = info.ifa_preferred == 0 && info.ifa_valid <= LIFETIME_SECS;
                }
                _ => {}
            }
        }

        let net = IpNet::new(address?, message.header.prefix_len).ok()?;
        let is_floating = is_short_lived && net.prefix_len() == net.max_prefix_len();
        Some(Self { link: message.header.index, net, is_floating })
    }

    /// Returns whether `address` can belong to a machine in this address's subnet.
    fn is_neighbor(&self, address: IpAddr) -> bool {
        self.net.contains(&address)
            && address != self.net.network()
            && address != self.net.broadcast()
    }
}

/// Removes the floating addresses that `is_selected` accepts from all interfaces.
pub(super) fn remove_matching(is_selected: impl Fn(IpAddr) -> bool) -> Result<()> {
    for known in list_addresses()? {
        let address = known.net.addr();
        if known.is_floating && is_selected(address) {
            let request = RouteNetlinkMessage::DelAddress(address_message(known.link, address));
            let batch = Batch::default().with_message(request, NO_FLAGS);
            batch.open_and_commit().context(|| format!("delete address {address}"))?;
        }
    }
    Ok(())
}

fn list_addresses() -> Result<Vec<HostAddress>> {
    let messages: Vec<AddressMessage> = dump_in_current_ns(libc::AF_UNSPEC)?;
    Ok(messages.iter().filter_map(HostAddress::parse).collect())
}

fn with_link_addr(entry: InterfaceAddress) -> Option<(InterfaceAddress, LinkAddr)> {
    let link_addr = *entry.address.as_ref()?.as_link_addr()?;
    Some((entry, link_addr))
}

fn address_message(link: u32, address: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family =
        if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    message.header.prefix_len = IpNet::from(address).prefix_len();
    message.header.index = link;
    message.attributes = vec![AddressAttribute::Local(address), AddressAttribute::Address(address)];
    message
}
