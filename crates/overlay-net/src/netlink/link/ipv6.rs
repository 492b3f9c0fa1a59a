//! IPv6 addresses, main-table routes and permanent neighbor entries, limited to the forms that this
//! crate uses. Link-local and multicast routes are ignored because the kernel manages them.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr};

use ipnet::Ipv6Net;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use nix::sys::socket::SockProtocol;
use rtnetlink::{AddressMessageBuilder, RouteMessageBuilder};

use super::batch::Batch;
use super::neighbor::permanent_entry;
use super::route::{DST_LEN_OFFSET, FAMILY_OFFSET, HEADER_LEN, TABLE_OFFSET, TYPE_OFFSET};
use super::{IPV6_HOST_PREFIX_LEN, Links, Mac, READY_MAX_ATTEMPTS, READY_POLL_INTERVAL};
use crate::error::{Context, NetError, Result};
use crate::netlink::message::{Buffer, SINGLE_REQUEST, Socket, attributes};

/// Target of an IPv6 route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Route6 {
    /// Directly connected on a link.
    Link { link: u32 },
    /// Via an on-link gateway, regardless of the gateway's subnet.
    Via { gateway: Ipv6Addr, link: u32 },
    /// Packets are rejected immediately.
    Unreachable,
}

/// A permanent IPv6 neighbor entry that maps `address` to `mac`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Neighbor6 {
    pub address: Ipv6Addr,
    pub mac: Mac,
}

impl Links {
    /// Adds or replaces routes.
    pub(crate) async fn set_routes6(&self, routes: Vec<(Ipv6Net, Route6)>) -> Result<()> {
        let operation = format!("add {} IPv6 routes", routes.len());
        let batch = Batch::default()
            .add_route_messages(routes.iter().map(|(to, route)| route.message(*to)));
        self.ns.run(move || batch.open_and_commit()).await?.context(|| operation)
    }

    /// Deletes the route to a prefix if it exists.
    pub(crate) async fn delete_route6(&self, to: Ipv6Net) -> Result<()> {
        let mut message = route_builder(to).scope(RouteScope::Nowhere).build();
        // Unspecified values match any route, regardless of its origin.
        message.header.protocol = RouteProtocol::Unspec;
        message.header.kind = RouteType::Unspec;

        let result = self.handle.route().del(message).execute().await;
        match result.context(|| format!("delete route {to}")) {
            Err(error) if error.is_not_found() => Ok(()),
            other => other,
        }
    }

    /// Lists the routes in the main table.
    pub(crate) async fn routes6(&self) -> Result<BTreeMap<Ipv6Net, Route6>> {
        self.ns.run(|| list_in_current_ns().context(|| "list IPv6 routes".to_owned())).await?
    }

    /// Adds or replaces a permanent neighbor entry.
    pub(crate) async fn set_neighbor6(&self, link: u32, entry: Neighbor6) -> Result<()> {
        let message = permanent_entry(link, entry.address.into(), entry.mac).build();
        let request = self.handle.neighbour().replace(message);
        request.execute().await.context(|| format!("add neighbor {}", entry.address))
    }

    /// Deletes a permanent neighbor entry if it exists.
    pub(crate) async fn delete_neighbor6(&self, link: u32, entry: Neighbor6) -> Result<()> {
        let message = permanent_entry(link, entry.address.into(), entry.mac).build();
        let result = self.handle.neighbour().del(message).execute().await;
        match result.context(|| format!("delete neighbor {}", entry.address)) {
            Err(error) if error.is_not_found() => Ok(()),
            other => other,
        }
    }

    /// Lists the permanent neighbor entries of all links as `(link index, entry)` pairs.
    pub(crate) async fn neighbors6(&self) -> Result<Vec<(u32, Neighbor6)>> {
        let messages: Vec<NeighbourMessage> = self.dump(libc::AF_INET6).await?;
        Ok(messages.iter().filter_map(parse_neighbor).collect())
    }

    /// Lists the IPv6 addresses as `(link index, address)` pairs.
    pub(crate) async fn addresses6(&self) -> Result<Vec<(u32, Ipv6Addr)>> {
        let messages: Vec<AddressMessage> = self.dump(libc::AF_INET6).await?;
        Ok(messages.iter().filter_map(parse_address).collect())
    }

    /// Waits until a newly added address can receive packets. The kernel completes the setup
    /// asynchronously and drops packets until then.
    pub(crate) async fn wait_address6(&self, address: Ipv6Addr) -> Result<()> {
        for _ in 0..READY_MAX_ATTEMPTS {
            let is_local = self.ns.run(move || is_local_address(address)).await?;
            if is_local.context(|| format!("look up route to {address}"))? {
                return Ok(());
            }
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
        Err(NetError::kernel(format!("wait for address {address}"), nix::Error::ETIMEDOUT))
    }

    /// Removes an address from a link if it is assigned.
    pub(crate) async fn delete_address6(&self, link: u32, address: Ipv6Addr) -> Result<()> {
        let message = AddressMessageBuilder::<Ipv6Addr>::new()
            .ifindex(link)
            .address(address, IPV6_HOST_PREFIX_LEN)
            .build();
        let result = self.handle.address().del(message).execute().await;
        match result.context(|| format!("delete address {address}")) {
            Err(error) if error.is_not_found() => Ok(()),
            other => other,
        }
    }
}

impl Route6 {
    fn message(self, to: Ipv6Net) -> RouteMessage {
        match self {
            Self::Link { link } => route_builder(to).output_interface(link).build(),
            Self::Via { gateway, link } => {
                route_builder(to).gateway(gateway).output_interface(link).onlink().build()
            }
            Self::Unreachable => route_builder(to).kind(RouteType::Unreachable).build(),
        }
    }
}

fn route_builder(to: Ipv6Net) -> RouteMessageBuilder<Ipv6Addr> {
    RouteMessageBuilder::<Ipv6Addr>::new_static().destination_prefix(to.network(), to.prefix_len())
}

fn parse_address(message: &AddressMessage) -> Option<(u32, Ipv6Addr)> {
    message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Address(IpAddr::V6(address)) => Some((message.header.index, *address)),
        _ => None,
    })
}

fn parse_neighbor(message: &NeighbourMessage) -> Option<(u32, Neighbor6)> {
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
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(to)) => address = Some(*to),
            _ => {}
        }
    }
    Some((message.header.ifindex, Neighbor6 { address: address?, mac: mac? }))
}

/// Returns whether `address` has a local route in the calling thread's namespace.
fn is_local_address(address: Ipv6Addr) -> io::Result<bool> {
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
    let mut request = Buffer::default();
    request.netlink_message(libc::RTM_GETROUTE, NLM_F_ACK, SINGLE_REQUEST, |body| {
        let mut header = [0; HEADER_LEN];
        header[FAMILY_OFFSET] = libc::AF_INET6 as u8;
        header[DST_LEN_OFFSET] = IPV6_HOST_PREFIX_LEN;
        body.raw(&header);
        body.attribute(libc::RTA_DST, &address.octets());
    });
    socket.send(&request)?;

    let mut kind = None;
    match socket.receive(SINGLE_REQUEST, |body| kind = body.get(TYPE_OFFSET).copied()) {
        // No route exists yet.
        Err(error) if error.raw_os_error() == Some(libc::ENETUNREACH) => Ok(false),
        result => result.map(|()| kind == Some(libc::RTN_LOCAL)),
    }
}

pub(super) fn list_in_current_ns() -> io::Result<BTreeMap<Ipv6Net, Route6>> {
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
    let mut request = Buffer::default();
    request.netlink_message(libc::RTM_GETROUTE, NLM_F_DUMP, SINGLE_REQUEST, |body| {
        let mut header = [0; HEADER_LEN];
        header[FAMILY_OFFSET] = libc::AF_INET6 as u8;
        body.raw(&header);
    });
    socket.send(&request)?;

    let mut routes = BTreeMap::new();
    socket.receive(SINGLE_REQUEST, |body| routes.extend(parse_route(body)))?;
    Ok(routes)
}

fn parse_route(body: &[u8]) -> Option<(Ipv6Net, Route6)> {
    let header = body.get(..HEADER_LEN)?;
    if header[TABLE_OFFSET] != RouteHeader::RT_TABLE_MAIN {
        return None;
    }

    let mut to = Ipv6Addr::UNSPECIFIED;
    let mut gateway = None;
    let mut link = None;
    for (attribute, value) in attributes(&body[HEADER_LEN..]) {
        match attribute {
            libc::RTA_DST => to = Ipv6Addr::from(<[u8; 16]>::try_from(value).ok()?),
            libc::RTA_GATEWAY => {
                gateway = Some(Ipv6Addr::from(<[u8; 16]>::try_from(value).ok()?));
            }
            libc::RTA_OIF => link = Some(u32::from_ne_bytes(value.try_into().ok()?)),
            _ => {}
        }
    }

    if to.is_unicast_link_local() || to.is_multicast() {
        return None;
    }

    let to = Ipv6Net::new(to, header[DST_LEN_OFFSET]).ok()?;
    let route = match (header[TYPE_OFFSET], gateway, link) {
        (libc::RTN_UNREACHABLE, ..) => Route6::Unreachable,
        (libc::RTN_UNICAST, Some(gateway), Some(link)) => Route6::Via { gateway, link },
        (libc::RTN_UNICAST, None, Some(link)) => Route6::Link { link },
        _ => return None,
    };
    Some((to, route))
}
