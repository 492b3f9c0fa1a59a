//! IPv4 routes in the main table as comparable values, limited to the forms that this crate uses.
//! Also provides access to other tables for `policy_route`.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE, NLM_F_REQUEST};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use nix::sys::socket::SockProtocol;
use rtnetlink::RouteMessageBuilder;

use super::Links;
use super::batch::{Batch, append_message};
use crate::error::{Context, Result};
use crate::netlink::message::{Buffer, SINGLE_REQUEST, Socket, attributes, find_attribute};

/// Sequence number of the last message in a system call.
const LAST_SEQUENCE: u32 = 2;
const TABLE_MAIN: u32 = libc::RT_TABLE_MAIN as u32;
/// Metric of a route that only marks a subnet as used.
const RESERVATION_METRIC: u32 = 65_535;

// Size and field offsets of `struct rtmsg` (linux/rtnetlink.h).
pub(super) const HEADER_LEN: usize = 12;
pub(super) const FAMILY_OFFSET: usize = 0;
pub(super) const DST_LEN_OFFSET: usize = 1;
pub(super) const TABLE_OFFSET: usize = 4;
pub(super) const TYPE_OFFSET: usize = 7;

/// Target of an IPv4 route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Route {
    /// Directly connected on a link.
    Link { link: u32 },
    /// Via an on-link gateway, regardless of the gateway's subnet.
    Via { gateway: Ipv4Addr, link: u32 },
    /// Packets are rejected immediately.
    Unreachable,
}

impl Links {
    /// Adds or replaces the route to a prefix. If both `via` and `dev` are specified, the gateway
    /// is treated as on-link.
    pub async fn add_route(
        &self,
        to: Ipv4Net,
        via: Option<Ipv4Addr>,
        dev: Option<&str>,
    ) -> Result<()> {
        let link = match dev {
            Some(dev) => Some(self.index(dev).await?),
            None => None,
        };

        let message = match (via, link) {
            (Some(gateway), Some(link)) => Route::Via { gateway, link }.message(to),
            (None, Some(link)) => Route::Link { link }.message(to),
            (Some(gateway), None) => route_builder(to).gateway(gateway).build(),
            (None, None) => Route::Unreachable.message(to),
        };
        self.send_route(to, message).await
    }

    /// Adds or replaces the route to a prefix.
    pub(crate) async fn set_route(&self, to: Ipv4Net, route: Route) -> Result<()> {
        self.send_route(to, route.message(to)).await
    }

    /// Adds or replaces a route through `gateway`, on which the host sends from `source`.
    pub(crate) async fn set_route_from(
        &self,
        to: Ipv4Net,
        gateway: Ipv4Addr,
        link: u32,
        source: Ipv4Addr,
    ) -> Result<()> {
        let mut message = Route::Via { gateway, link }.message(to);
        message.attributes.push(RouteAttribute::PrefSource(RouteAddress::Inet(source)));
        self.send_route(to, message).await
    }

    /// Adds an on-link route with the lowest priority. Docker considers only on-link routes when it
    /// selects a free subnet.
    pub(crate) async fn reserve_subnet(&self, subnet: Ipv4Net, link: u32) -> Result<()> {
        let mut message = Route::Link { link }.message(subnet);
        message.attributes.push(RouteAttribute::Priority(RESERVATION_METRIC));
        self.send_route(subnet, message).await
    }

    /// Adds or replaces routes in batches.
    pub(crate) async fn set_routes(&self, routes: Vec<(Ipv4Net, Route)>) -> Result<()> {
        let operation = format!("add {} routes", routes.len());
        let batch = Batch::default().add_routes(routes);
        self.ns.run(move || batch.open_and_commit()).await?.context(|| operation)
    }

    /// Deletes the route to a prefix if it exists.
    pub async fn delete_route(&self, to: Ipv4Net) -> Result<()> {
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

    /// Lists the IPv4 routes in the main table, skipping forms that this crate never creates.
    pub(crate) async fn routes(&self) -> Result<BTreeMap<Ipv4Net, Route>> {
        self.ns.run(|| list_in_current_ns().context(|| "list routes".to_owned())).await?
    }

    async fn send_route(&self, to: Ipv4Net, message: RouteMessage) -> Result<()> {
        let flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        let message = RouteNetlinkMessage::NewRoute(message);
        self.send(message, flags, || format!("add route {to}")).await
    }
}

impl Route {
    pub(super) fn message(self, to: Ipv4Net) -> RouteMessage {
        match self {
            Self::Link { link } => {
                route_builder(to).output_interface(link).scope(RouteScope::Link).build()
            }
            Self::Via { gateway, link } => {
                route_builder(to).gateway(gateway).output_interface(link).onlink().build()
            }
            Self::Unreachable => route_builder(to).kind(RouteType::Unreachable).build(),
        }
    }
}

/// Builds the netlink message for a route in `table`.
fn table_message(route: Route, to: Ipv4Net, table: u32) -> RouteMessage {
    let mut message = route.message(to);
    // The header has only one byte for the table, so a larger ID goes into an attribute.
    if let Ok(short_id) = u8::try_from(table) {
        message.header.table = short_id;
    } else {
        message.header.table = libc::RT_TABLE_UNSPEC;
        message.attributes.push(RouteAttribute::Table(table));
    }
    message
}

fn route_builder(to: Ipv4Net) -> RouteMessageBuilder<Ipv4Addr> {
    RouteMessageBuilder::<Ipv4Addr>::new_static().destination_prefix(to.network(), to.prefix_len())
}

/// Adds or replaces routes in `table`.
pub(super) fn set_in_table(
    socket: &Socket,
    routes: &[(Ipv4Net, Route)],
    table: u32,
) -> io::Result<()> {
    let messages = routes.iter().map(|(to, route)| table_message(*route, *to, table));
    Batch::default().add_route_messages(messages).commit(socket)
}

/// Deletes the route to a prefix from `table` if it exists.
pub(super) fn delete_from_table(socket: &Socket, to: Ipv4Net, table: u32) -> io::Result<()> {
    // Only the destination and the table identify the route, so any target serves as a template.
    let mut message = table_message(Route::Unreachable, to, table);
    // Unspecified values match any route, regardless of its origin.
    message.header.protocol = RouteProtocol::Unspec;
    message.header.kind = RouteType::Unspec;
    message.header.scope = RouteScope::Nowhere;

    let mut request = Buffer::default();
    append_message(&mut request, &RouteNetlinkMessage::DelRoute(message), NLM_F_ACK)?;
    let message_offset = 0;
    request.request_ack(message_offset, LAST_SEQUENCE);
    socket.send(&request)?;
    match socket.wait_for_ack(LAST_SEQUENCE) {
        // The route does not exist.
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
        other => other,
    }
}

/// Lists the main-table routes. Bypasses the netlink library, which is five times slower for
/// thousands of routes.
fn list_in_current_ns() -> io::Result<BTreeMap<Ipv4Net, Route>> {
    let routes = list_all_tables(&Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?)?;
    let main = routes.into_iter().filter(|((table, _), _)| *table == TABLE_MAIN);
    Ok(main.map(|((_, to), route)| (to, route)).collect())
}

/// Lists the routes in all tables.
pub(super) fn list_all_tables(socket: &Socket) -> io::Result<BTreeMap<(u32, Ipv4Net), Route>> {
    let mut routes = BTreeMap::new();
    dump_routes(socket, |body| routes.extend(parse_route(body)))?;
    Ok(routes)
}

fn dump_routes(socket: &Socket, callback: impl FnMut(&[u8])) -> io::Result<()> {
    let mut request = Buffer::default();
    request.netlink_message(libc::RTM_GETROUTE, NLM_F_DUMP, SINGLE_REQUEST, |body| {
        let mut header = [0; HEADER_LEN];
        header[FAMILY_OFFSET] = libc::AF_INET as u8;
        body.raw(&header);
    });
    socket.send(&request)?;
    socket.receive(SINGLE_REQUEST, callback)
}

/// A local address or a unicast route from any table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HostRoute {
    pub to: Ipv4Net,
    /// Index of the output link, or `None` for a multipath route.
    pub link: Option<u32>,
}

/// Lists all local addresses and unicast routes in the calling thread's namespace, regardless of
/// their origin.
pub(crate) fn list_host_routes() -> io::Result<Vec<HostRoute>> {
    let mut routes = Vec::new();
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
    dump_routes(&socket, |body| routes.extend(parse_host_route(body)))?;
    Ok(routes)
}

fn parse_host_route(body: &[u8]) -> Option<HostRoute> {
    let header = body.get(..HEADER_LEN)?;
    if !matches!(header[TYPE_OFFSET], libc::RTN_UNICAST | libc::RTN_LOCAL) {
        return None;
    }

    let attrs = &body[HEADER_LEN..];
    let to = find_word(attrs, libc::RTA_DST).map_or(Ipv4Addr::UNSPECIFIED, Ipv4Addr::from);
    let link = find_word(attrs, libc::RTA_OIF).map(u32::from_ne_bytes);
    Some(HostRoute { to: Ipv4Net::new(to, header[DST_LEN_OFFSET]).ok()?, link })
}

/// Returns the value of a four-byte attribute.
fn find_word(attrs: &[u8], kind: u16) -> Option<[u8; 4]> {
    find_attribute(attrs, kind)?.try_into().ok()
}

fn parse_route(body: &[u8]) -> Option<((u32, Ipv4Net), Route)> {
    let header = body.get(..HEADER_LEN)?;

    let mut table = u32::from(header[TABLE_OFFSET]);
    let mut to = Ipv4Addr::UNSPECIFIED;
    let mut gateway = None;
    let mut link = None;
    for (attribute, value) in attributes(&body[HEADER_LEN..]) {
        let Ok(value) = <[u8; 4]>::try_from(value) else { continue };
        match attribute {
            libc::RTA_DST => to = Ipv4Addr::from(value),
            libc::RTA_GATEWAY => gateway = Some(Ipv4Addr::from(value)),
            libc::RTA_OIF => link = Some(u32::from_ne_bytes(value)),
            libc::RTA_TABLE => table = u32::from_ne_bytes(value),
            _ => {}
        }
    }

    let to = Ipv4Net::new(to, header[DST_LEN_OFFSET]).ok()?;
    let route = match (header[TYPE_OFFSET], gateway, link) {
        (libc::RTN_UNREACHABLE, ..) => Route::Unreachable,
        (libc::RTN_UNICAST, Some(gateway), Some(link)) => Route::Via { gateway, link },
        (libc::RTN_UNICAST, None, Some(link)) => Route::Link { link },
        _ => return None,
    };
    Some(((table, to), route))
}
