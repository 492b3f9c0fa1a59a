//! Reads the network state of a container's namespace in a single pass on one thread. This must be
//! cheap, because a container can cause a check every few seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::thread;

use ipnet::{Ipv4Net, Ipv6Net};
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use nix::sys::socket::SockProtocol;

use super::{
    Links, READY_MAX_ATTEMPTS, READY_POLL_INTERVAL, Route, Selector, ipv6, policy_route, route,
};
use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;
use crate::netlink::message::{Buffer, SINGLE_REQUEST, Socket, find_attribute};

// Sizes and field offsets of `struct ifinfomsg`, `ifaddrmsg` and `ndmsg`, which precede the
// attributes.
const LINK_HEADER_LEN: usize = 16;
const ADDRESS_HEADER_LEN: usize = 8;
const NEIGHBOR_HEADER_LEN: usize = 12;
const INDEX_OFFSET: usize = 4;
const LINK_FLAGS_OFFSET: usize = 8;
const TABLE_MAIN: u32 = libc::RT_TABLE_MAIN as u32;

/// Snapshot of a namespace's network state. The `u32` values are link indexes.
#[derive(Debug, Default)]
pub(crate) struct NamespaceState {
    /// Index and administrative state of each link, keyed by name.
    pub links: BTreeMap<String, (u32, bool)>,
    pub addresses: BTreeSet<(u32, IpAddr)>,
    pub neighbors: BTreeSet<(u32, IpAddr)>,
    pub routes: BTreeMap<Ipv4Net, Route>,
    pub routes6: BTreeSet<Ipv6Net>,
    pub policy_routes: BTreeSet<Selector>,
}

impl Links {
    /// Reads the network state of a container's namespace.
    pub(crate) async fn read_namespace(ns: &NetNs) -> Result<NamespaceState> {
        ns.run(|| read_in_current_ns().context(|| "read container namespace".to_owned())).await?
    }
}

fn read_in_current_ns() -> io::Result<NamespaceState> {
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
    let mut state = NamespaceState::default();

    dump(&socket, libc::RTM_GETLINK, LINK_HEADER_LEN, |header, attrs| {
        let up = read_u32(header, LINK_FLAGS_OFFSET) & libc::IFF_UP as u32 != 0;
        let name = find_attribute(attrs, libc::IFLA_IFNAME).unwrap_or_default();
        let name = String::from_utf8_lossy(name.strip_suffix(&[0]).unwrap_or(name)).into_owned();
        state.links.insert(name, (read_u32(header, INDEX_OFFSET), up));
    })?;

    dump(&socket, libc::RTM_GETADDR, ADDRESS_HEADER_LEN, |header, attrs| {
        // IPv6 addresses only have `IFA_ADDRESS`.
        let local = find_attribute(attrs, libc::IFA_LOCAL)
            .or_else(|| find_attribute(attrs, libc::IFA_ADDRESS));
        if let Some(address) = local.and_then(parse_address) {
            state.addresses.insert((read_u32(header, INDEX_OFFSET), address));
        }
    })?;

    dump(&socket, libc::RTM_GETNEIGH, NEIGHBOR_HEADER_LEN, |header, attrs| {
        if let Some(address) = find_attribute(attrs, libc::NDA_DST).and_then(parse_address) {
            state.neighbors.insert((read_u32(header, INDEX_OFFSET), address));
        }
    })?;

    for ((table, to), route) in route::list_all_tables(&socket)? {
        if table == TABLE_MAIN {
            state.routes.insert(to, route);
        }
    }
    state.routes6 = ipv6::list_in_current_ns()?.into_keys().collect();
    state.policy_routes = policy_route::list_in_current_ns()?.into_keys().collect();
    Ok(state)
}

/// Blocking version of [`Links::wait_ready`]. Takes a link index and a socket in the link's
/// namespace.
pub(crate) fn wait_ready_blocking(socket: &Socket, link: u32) -> io::Result<()> {
    for _ in 0..READY_MAX_ATTEMPTS {
        if is_ready(socket, link)? {
            return Ok(());
        }
        thread::sleep(READY_POLL_INTERVAL);
    }
    Err(io::Error::from_raw_os_error(libc::ETIMEDOUT))
}

fn is_ready(socket: &Socket, link: u32) -> io::Result<bool> {
    let mut request = Buffer::default();
    request.netlink_message(libc::RTM_GETLINK, NLM_F_ACK, SINGLE_REQUEST, |body| {
        let mut header = [0; LINK_HEADER_LEN];
        header[INDEX_OFFSET..INDEX_OFFSET + 4].copy_from_slice(&link.to_ne_bytes());
        body.raw(&header);
    });
    socket.send(&request)?;

    let mut ready = false;
    socket.receive(SINGLE_REQUEST, |body| {
        let attrs = body.get(LINK_HEADER_LEN..).unwrap_or_default();
        ready |= find_attribute(attrs, libc::IFLA_OPERSTATE) == Some(&[libc::IF_OPER_UP as u8]);
    })?;
    Ok(ready)
}

/// Dumps all objects of a type and calls `callback` with the header and attributes of each object.
fn dump(
    socket: &Socket,
    kind: u16,
    header_len: usize,
    mut callback: impl FnMut(&[u8], &[u8]),
) -> io::Result<()> {
    let mut request = Buffer::default();
    // A header of zeros selects the objects of all address families and links.
    request
        .netlink_message(kind, NLM_F_DUMP, SINGLE_REQUEST, |body| body.raw(&vec![0; header_len]));
    socket.dump(&request, |body| {
        if body.len() >= header_len {
            callback(&body[..header_len], &body[header_len..]);
        }
    })
}

fn read_u32(header: &[u8], offset: usize) -> u32 {
    let bytes = header.get(offset..offset + 4).and_then(|bytes| bytes.try_into().ok());
    bytes.map_or(0, u32::from_ne_bytes)
}

fn parse_address(value: &[u8]) -> Option<IpAddr> {
    if let Ok(octets) = <[u8; 4]>::try_from(value) {
        return Some(Ipv4Addr::from(octets).into());
    }
    let octets = <[u8; 16]>::try_from(value).ok()?;
    Some(Ipv6Addr::from(octets).into())
}
