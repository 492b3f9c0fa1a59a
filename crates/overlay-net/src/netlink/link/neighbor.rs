//! Permanent neighbor entries (IPv4 address to MAC address) and VXLAN forwarding entries (MAC
//! address to node). Dynamically learned entries are not listed.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use netlink_packet_route::AddressFamily;
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::NeighbourMessageBuilder;

use super::{Links, Mac};
use crate::error::{Context, Result};

/// A permanent neighbor or forwarding entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Neighbor {
    /// A neighbor entry that maps `address` to `mac`.
    Address { address: Ipv4Addr, mac: Mac },
    /// A VXLAN forwarding database (FDB) entry that sends frames for `mac` to `node`.
    Fdb { mac: Mac, node: Ipv4Addr },
}

impl Links {
    /// Adds or replaces a permanent entry.
    pub(crate) async fn set_neighbor(&self, link: u32, entry: Neighbor) -> Result<()> {
        let request = self.handle.neighbour().replace(entry.message(link));
        request.execute().await.context(|| format!("add neighbor {entry:?}"))
    }

    /// Deletes a permanent entry if it exists.
    pub(crate) async fn delete_neighbor(&self, link: u32, entry: Neighbor) -> Result<()> {
        let result = self.handle.neighbour().del(entry.message(link)).execute().await;
        match result.context(|| format!("delete neighbor {entry:?}")) {
            Err(error) if error.is_not_found() => Ok(()),
            other => other,
        }
    }

    /// Lists the permanent IPv4 neighbor entries of all links as `(link index, entry)` pairs.
    pub(crate) async fn neighbors(&self) -> Result<Vec<(u32, Neighbor)>> {
        self.permanent_entries(libc::AF_INET).await
    }

    /// Lists the forwarding entries of all VXLAN devices as `(link index, entry)` pairs.
    pub(crate) async fn fdb(&self) -> Result<Vec<(u32, Neighbor)>> {
        self.permanent_entries(libc::AF_BRIDGE).await
    }

    async fn permanent_entries(&self, family: libc::c_int) -> Result<Vec<(u32, Neighbor)>> {
        let messages: Vec<NeighbourMessage> = self.dump(family).await?;
        Ok(messages.iter().filter_map(parse_neighbor).collect())
    }
}

impl Neighbor {
    pub(super) fn message(self, link: u32) -> NeighbourMessage {
        let builder = match self {
            Self::Address { address, mac } => permanent_entry(link, address.into(), mac),
            Self::Fdb { mac, node } => permanent_entry(link, node.into(), mac)
                .family(AddressFamily::Bridge)
                .flags(NeighbourFlags::Own),
        };
        builder.build()
    }
}

/// Starts the message that adds or deletes a permanent entry.
pub(super) fn permanent_entry(link: u32, destination: IpAddr, mac: Mac) -> NeighbourMessageBuilder {
    NeighbourMessageBuilder::new()
        .ifindex(link)
        .destination(destination)
        .link_layer_address(&mac)
        .state(NeighbourState::Permanent)
}

impl fmt::Display for Neighbor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address { address, .. } => address.fmt(f),
            Self::Fdb { mac: [a, b, c, d, e, last], node } => {
                write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{last:02x} on {node}")
            }
        }
    }
}

fn parse_neighbor(message: &NeighbourMessage) -> Option<(u32, Neighbor)> {
    // FDB entries have the state NOARP|PERMANENT or PERMANENT, depending on the kernel version.
    if !message.header.state.contains(NeighbourState::Permanent) {
        return None;
    }

    let mut mac = None;
    let mut address = None;
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::LinkLayerAddress(bytes) => {
                mac = Mac::try_from(bytes.as_slice()).ok();
            }
            NeighbourAttribute::Destination(NeighbourAddress::Inet(to)) => address = Some(*to),
            _ => {}
        }
    }

    let entry = match message.header.family {
        AddressFamily::Inet => Neighbor::Address { address: address?, mac: mac? },
        AddressFamily::Bridge => Neighbor::Fdb { mac: mac?, node: address? },
        _ => return None,
    };
    Some((message.header.ifindex, entry))
}
