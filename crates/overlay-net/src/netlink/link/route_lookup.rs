//! Queries the kernel for the route to an address and its MTU.

use std::io;
use std::net::Ipv4Addr;

use netlink_packet_core::NLM_F_ACK;
use nix::sys::socket::SockProtocol;

use super::route::{DST_LEN_OFFSET, FAMILY_OFFSET, HEADER_LEN};
use super::{IPV4_HOST_PREFIX_LEN, Links};
use crate::error::{Context, Result};
use crate::netlink::message::{Buffer, SINGLE_REQUEST, Socket, attributes, find_attribute};

/// Route metric that holds the MTU (linux/rtnetlink.h).
const RTAX_MTU: u16 = 2;

/// Result of a route lookup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResolvedRoute {
    /// Index of the output link.
    pub link: u32,
    /// MTU in bytes, if the route sets one.
    pub mtu: Option<u32>,
    pub has_gateway: bool,
}

impl Links {
    /// Returns the route that the kernel selects for `to`.
    pub(crate) async fn lookup_route(&self, to: Ipv4Addr) -> Result<ResolvedRoute> {
        let run = move || {
            let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
            lookup(&socket, Ipv4Addr::UNSPECIFIED, to)
        };
        self.ns.run(run).await?.context(|| format!("look up route to {to}"))
    }

    /// Returns each address with its route, or with `None` if it is unreachable.
    pub(crate) async fn lookup_routes(
        &self,
        addresses: Vec<Ipv4Addr>,
    ) -> Result<Vec<(Ipv4Addr, Option<ResolvedRoute>)>> {
        self.lookup_routes_from(Ipv4Addr::UNSPECIFIED, addresses).await
    }

    /// Like [`Links::lookup_routes`], for packets from the local address `source`.
    pub(crate) async fn lookup_routes_from(
        &self,
        source: Ipv4Addr,
        addresses: Vec<Ipv4Addr>,
    ) -> Result<Vec<(Ipv4Addr, Option<ResolvedRoute>)>> {
        let run = move || -> io::Result<Vec<_>> {
            let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
            Ok(addresses.into_iter().map(|to| (to, lookup(&socket, source, to).ok())).collect())
        };
        self.ns.run(run).await?.context(|| "look up routes".to_owned())
    }
}

fn lookup(socket: &Socket, source: Ipv4Addr, to: Ipv4Addr) -> io::Result<ResolvedRoute> {
    let mut request = Buffer::default();
    request.netlink_message(libc::RTM_GETROUTE, NLM_F_ACK, SINGLE_REQUEST, |body| {
        let mut header = [0; HEADER_LEN];
        header[FAMILY_OFFSET] = libc::AF_INET as u8;
        header[DST_LEN_OFFSET] = IPV4_HOST_PREFIX_LEN;
        body.raw(&header);
        body.attribute(libc::RTA_DST, &to.octets());
        body.attribute(libc::RTA_SRC, &source.octets());
    });
    socket.send(&request)?;

    let mut route = ResolvedRoute::default();
    socket.receive(SINGLE_REQUEST, |body| {
        route = parse_route(body.get(HEADER_LEN..).unwrap_or_default())
    })?;
    Ok(route)
}

fn parse_route(bytes: &[u8]) -> ResolvedRoute {
    let mut route = ResolvedRoute::default();
    for (kind, value) in attributes(bytes) {
        match kind {
            libc::RTA_OIF => route.link = parse_u32(value).unwrap_or_default(),
            libc::RTA_GATEWAY => route.has_gateway = true,
            libc::RTA_METRICS => route.mtu = find_attribute(value, RTAX_MTU).and_then(parse_u32),
            _ => {}
        }
    }
    route
}

fn parse_u32(value: &[u8]) -> Option<u32> {
    value.try_into().ok().map(u32::from_ne_bytes)
}
