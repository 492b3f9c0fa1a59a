//! IPv4 routes of the main table, in the few forms that this crate uses, as comparable values. Routes of other tables are set and
//! read for `policy_route`.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE, NLM_F_REQUEST};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::route::{
    RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use nix::sys::socket::SockProtocol;
use rtnetlink::RouteMessageBuilder;

use super::Links;
use super::batch::{Batch, append_message};
use crate::error::{Context, Result};
use crate::netlink::message::{Buffer, Socket, attributes};

/// Sequence number that marks the last message of a call.
const LAST_SEQUENCE: u32 = 2;
const TABLE_MAIN: u32 = libc::RT_TABLE_MAIN as u32;

// The size of `struct rtmsg` and the offsets of its fields (linux/rtnetlink.h).
pub(super) const HEADER_LEN: usize = 12;
pub(super) const FAMILY_OFFSET: usize = 0;
pub(super) const DST_LEN_OFFSET: usize = 1;
pub(super) const TABLE_OFFSET: usize = 4;
pub(super) const TYPE_OFFSET: usize = 7;

/// Where packets to one prefix go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Route {
    /// To neighbours on a link.
    Link { link: u32 },
    /// Through a gateway that is on the link, whatever its address.
    Via { gateway: Ipv4Addr, link: u32 },
    /// Nowhere: they are rejected at once.
    Unreachable,
}

impl Links {
    /// Adds a route, or replaces the one to the same prefix. If both are given, the gateway `via` is on the link `dev`.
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
        self.put_route(to, message).await
    }

    /// Adds or replaces the route to one prefix.
    pub(crate) async fn set_route(&self, to: Ipv4Net, route: Route) -> Result<()> {
        self.put_route(to, route.message(to)).await
    }

    /// Adds or replaces many routes with few system calls.
    pub(crate) async fn set_routes(&self, routes: Vec<(Ipv4Net, Route)>) -> Result<()> {
        let operation = format!("add {} routes", routes.len());
        let batch = Batch::default().routes(routes);
        self.ns.run(move || batch.commit_here()).await?.context(|| operation)
    }

    /// Deletes the route to one prefix, if it is there.
    pub async fn delete_route(&self, to: Ipv4Net) -> Result<()> {
        let mut message = route_builder(to).scope(RouteScope::NoWhere).build();
        // Unspecified values match any route, whoever made it.
        message.header.protocol = RouteProtocol::Unspec;
        message.header.kind = RouteType::Unspec;
        let result = self.handle.route().del(message).execute().await;
        match result.context(|| format!("delete route {to}")) {
            Err(error) if error.is_not_found() => Ok(()),
            other => other,
        }
    }

    /// IPv4 routes of the main table. Forms that this crate never makes are left out.
    pub(crate) async fn routes(&self) -> Result<BTreeMap<Ipv4Net, Route>> {
        self.ns.run(|| list_here().context(|| "list routes".to_owned())).await?
    }

    async fn put_route(&self, to: Ipv4Net, message: RouteMessage) -> Result<()> {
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

/// The message of a route in one of the tables.
fn table_message(route: Route, to: Ipv4Net, table: u32) -> RouteMessage {
    let mut message = route.message(to);
    if let Ok(short_id) = u8::try_from(table) {
        message.header.table = short_id;
    } else {
        message.header.table = libc::RT_TABLE_UNSPEC;
        message.attributes.push(RouteAttribute::Table(table));
    }
    message
}

fn route_builder(to: Ipv4Net) -> RouteMessageBuilder<Ipv4Addr> {
    RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(to.network(), to.prefix_len())
}

/// Adds or replaces routes of one table.
pub(super) fn set_on(socket: &Socket, routes: &[(Ipv4Net, Route)], table: u32) -> io::Result<()> {
    let messages = routes.iter().map(|(to, route)| table_message(*route, *to, table));
    Batch::default().messages(messages).commit(socket)
}

/// Deletes the route to one prefix in one table, if it is there.
pub(super) fn delete_on(socket: &Socket, to: Ipv4Net, table: u32) -> io::Result<()> {
    let mut message = table_message(Route::Unreachable, to, table);
    // Unspecified values match any route, whoever made it.
    message.header.protocol = RouteProtocol::Unspec;
    message.header.kind = RouteType::Unspec;
    message.header.scope = RouteScope::NoWhere;
    let mut request = Buffer::default();
    append_message(&mut request, &RouteNetlinkMessage::DelRoute(message), NLM_F_ACK);
    request.finish(0, LAST_SEQUENCE);
    socket.send(&request)?;
    match socket.receive(LAST_SEQUENCE, |_| {}) {
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
        other => other,
    }
}

/// Lists routes without the netlink library, which takes five times as long for thousands of them.
fn list_here() -> io::Result<BTreeMap<Ipv4Net, Route>> {
    let routes = list_on(&Socket::open_here(SockProtocol::NetlinkRoute)?)?;
    let main = routes.into_iter().filter(|((table, _), _)| *table == TABLE_MAIN);
    Ok(main.map(|((_, to), route)| (to, route)).collect())
}

/// Routes of all tables.
pub(super) fn list_on(socket: &Socket) -> io::Result<BTreeMap<(u32, Ipv4Net), Route>> {
    let mut routes = BTreeMap::new();
    dump_on(socket, |body| routes.extend(parse_route(body)))?;
    Ok(routes)
}

fn dump_on(socket: &Socket, callback: impl FnMut(&[u8])) -> io::Result<()> {
    let mut request = Buffer::default();
    request.netlink_message(libc::RTM_GETROUTE, NLM_F_DUMP, 1, |body| {
        let mut header = [0; HEADER_LEN];
        header[FAMILY_OFFSET] = libc::AF_INET as u8;
        body.raw(&header);
    });
    socket.send(&request)?;
    socket.receive(1, callback)
}

/// An address of the namespace, or a route of any table that leads somewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HostRoute {
    pub to: Ipv4Net,
    /// Index of the link that it leads to; none where there are several.
    pub link: Option<u32>,
}

/// All such routes of the calling thread's namespace, whoever made them.
pub(crate) fn host_routes_here() -> io::Result<Vec<HostRoute>> {
    let mut routes = Vec::new();
    let socket = Socket::open_here(SockProtocol::NetlinkRoute)?;
    dump_on(&socket, |body| routes.extend(parse_host_route(body)))?;
    Ok(routes)
}

fn parse_host_route(body: &[u8]) -> Option<HostRoute> {
    let header = body.get(..HEADER_LEN)?;
    if !matches!(header[TYPE_OFFSET], libc::RTN_UNICAST | libc::RTN_LOCAL) {
        return None;
    }
    let value = |expected: u16| {
        let attribute = attributes(&body[HEADER_LEN..]).find(|(kind, _)| *kind == expected);
        attribute.and_then(|(_, value)| <[u8; 4]>::try_from(value).ok())
    };
    let to = value(libc::RTA_DST).map_or(Ipv4Addr::UNSPECIFIED, Ipv4Addr::from);
    let link = value(libc::RTA_OIF).map(u32::from_ne_bytes);
    Some(HostRoute { to: Ipv4Net::new(to, header[DST_LEN_OFFSET]).ok()?, link })
}

fn parse_route(body: &[u8]) -> Option<((u32, Ipv4Net), Route)> {
    let header = body.get(..HEADER_LEN)?;
    let (prefix, kind) = (header[DST_LEN_OFFSET], header[TYPE_OFFSET]);
    let mut table = u32::from(header[TABLE_OFFSET]);
    let (mut to, mut gateway, mut link) = (Ipv4Addr::UNSPECIFIED, None, None);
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
    let to = Ipv4Net::new(to, prefix).ok()?;
    let route = match (kind, gateway, link) {
        (libc::RTN_UNREACHABLE, ..) => Route::Unreachable,
        (libc::RTN_UNICAST, Some(gateway), Some(link)) => Route::Via { gateway, link },
        (libc::RTN_UNICAST, None, Some(link)) => Route::Link { link },
        _ => return None,
    };
    Some(((table, to), route))
}
