//! Permanent neighbor entries (IPv4 address to MAC address) and VXLAN forwarding entries (MAC
//! address to node). Dynamically learned entries are not listed.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use netlink_packet_route::AddressFamily;
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourHeader, NeighbourMessage,
    NeighbourState,
};
use netlink_packet_route::route::RouteType;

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
        let neighbors = self.handle.neighbours();
        let request = match entry {
            Neighbor::Address { address, mac } => {
                neighbors.add(link, IpAddr::V4(address)).link_layer_address(&mac)
            }
            Neighbor::Fdb { mac, node } => neighbors
                .add_bridge(link, &mac)
                .flags(NeighbourFlags::Own)
                .destination(IpAddr::V4(node)),
        };
        let request = request.state(NeighbourState::Permanent).replace();
        request.execute().await.context(|| format!("add neighbor {entry:?}"))
    }

    /// Deletes a permanent entry if it exists.
    pub(crate) async fn delete_neighbor(&self, link: u32, entry: Neighbor) -> Result<()> {
        let result = self.handle.neighbours().del(entry.message(link)).execute().await;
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
        let mut message = NeighbourMessage::default();
        let (family, flags, attributes) = match self {
            Self::Address { address, .. } => (
                AddressFamily::Inet,
                NeighbourFlags::empty(),
                vec![NeighbourAttribute::Destination(NeighbourAddress::Inet(address))],
            ),
            Self::Fdb { mac, node } => (
                AddressFamily::Bridge,
                NeighbourFlags::Own,
                vec![
                    NeighbourAttribute::LinkLayerAddress(mac.to_vec()),
                    NeighbourAttribute::Destination(NeighbourAddress::Inet(node)),
                ],
            ),
        };

        message.header = NeighbourHeader {
            family,
            ifindex: link,
            state: NeighbourState::Permanent,
            flags,
            kind: RouteType::Unspec,
        };
        message.attributes = attributes;
        message
    }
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
    if u16::from(message.header.state) & u16::from(NeighbourState::Permanent) == 0 {
        return None;
    }

    let mut mac = None;
    let mut address = None;
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::LinkLayerAddress(bytes) => {
                mac = Mac::try_from(bytes.as_slice()).ok();
            }
            NeighbourAttribute::Destination(destination) => address = parse_ipv4(destination),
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

fn parse_ipv4(address: &NeighbourAddress) -> Option<Ipv4Addr> {
    match address {
        NeighbourAddress::Inet(address) => Some(*address),
        // FDB entries do not specify the address family.
        NeighbourAddress::Other(bytes) => {
            Some(Ipv4Addr::from(<[u8; 4]>::try_from(bytes.as_slice()).ok()?))
        }
        _ => None,
    }
}
