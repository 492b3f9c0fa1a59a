//! Policy routing by firewall mark or source address. Each policy route consists of a rule and a
//! route in a dedicated routing table. Only the rule priorities and table IDs reserved by this
//! crate are read or modified.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};
use nix::sys::socket::SockProtocol;

use super::route;
use super::route::Route;
use super::{IPV4_HOST_PREFIX_LEN, Links};
use crate::error::{Context, Result};
use crate::netlink::message::{Buffer, NO_FLAGS, SINGLE_REQUEST, Socket, attributes};

/// Base table ID for routes selected by mark. Manually configured tables use much lower IDs.
const MARK_TABLE_BASE: u32 = 0x5357_0000;
/// Table ID for the route selected by source address.
const SOURCE_TABLE: u32 = 0x5358_0000;
const TABLE_MAIN: u32 = libc::RT_TABLE_MAIN as u32;
/// Rule priorities. The kernel evaluates the rules in this order, followed by the main table.
const PRIORITY_UNMARKED: u32 = 5000;
const PRIORITY_SELECTED: u32 = 5001;
/// Priority of the rule for the local table, by default and after [`Links::defer_local_table`].
const PRIORITY_LOCAL: u32 = 0;
const PRIORITY_DEFERRED_LOCAL: u32 = 5002;

// Size and field offsets of `struct fib_rule_hdr`, and constants missing from the `libc` crate
// (linux/fib_rules.h).
const HEADER_LEN: usize = 12;
const FAMILY_OFFSET: usize = 0;
const SRC_LEN_OFFSET: usize = 2;
const ACTION_OFFSET: usize = 7;
const FR_ACT_TO_TBL: u8 = 1;
const FRA_SRC: u16 = 2;
const FRA_PRIORITY: u16 = 6;
const FRA_FWMARK: u16 = 10;
const FRA_TABLE: u16 = 15;
const FRA_FWMASK: u16 = 16;

/// Selects the packets that a policy route applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Selector {
    /// Unmarked packets. This rule sends them straight to the main table, skipping the per-mark
    /// rules.
    Unmarked,
    /// Packets with this nonzero mark.
    Mark(u16),
    /// Packets with this source address.
    Source(Ipv4Addr),
}

/// Policy routes by selector. [`Selector::Unmarked`] has no dedicated route.
pub(crate) type PolicyRoutes = BTreeMap<Selector, Option<Route>>;

impl Links {
    /// Lists the policy routes in the namespace. A `None` value means that the rule exists without
    /// a route.
    pub(crate) async fn policy_routes(&self) -> Result<PolicyRoutes> {
        self.ns.run(|| list_in_current_ns().context(|| "list policy routes".to_owned())).await?
    }

    /// Adds a policy route, or replaces the route of an existing rule.
    pub(crate) async fn set_policy_route(
        &self,
        selector: Selector,
        route: Option<Route>,
    ) -> Result<()> {
        let result = self.ns.run(move || set_policy_route_in_current_ns(selector, route)).await?;
        result.context(|| format!("add policy route {selector}"))
    }

    /// Moves the rule for the local table after the policy routes, so that they also apply to
    /// packets for the namespace's own addresses.
    pub(crate) async fn defer_local_table(&self) -> Result<()> {
        let result = self.ns.run(defer_local_in_current_ns).await?;
        result.context(|| "move rule of local routing table".to_owned())
    }

    /// Deletes a policy route if it exists.
    pub(crate) async fn delete_policy_route(&self, selector: Selector) -> Result<()> {
        let result = self.ns.run(move || delete_in_current_ns(selector)).await?;
        result.context(|| format!("delete policy route {selector}"))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unmarked => f.write_str("for unmarked packets"),
            Self::Mark(mark) => write!(f, "for mark {mark}"),
            Self::Source(address) => write!(f, "from {address}"),
        }
    }
}

impl Selector {
    fn table(self) -> u32 {
        match self {
            Self::Unmarked => TABLE_MAIN,
            Self::Mark(mark) => MARK_TABLE_BASE + u32::from(mark),
            Self::Source(_) => SOURCE_TABLE,
        }
    }

    /// Encodes the rule into `body`.
    fn encode(self, body: &mut Buffer) {
        let mut header = [0; HEADER_LEN];
        header[FAMILY_OFFSET] = libc::AF_INET as u8;
        if matches!(self, Self::Source(_)) {
            header[SRC_LEN_OFFSET] = IPV4_HOST_PREFIX_LEN;
        }
        header[ACTION_OFFSET] = FR_ACT_TO_TBL;
        body.raw(&header);

        let priority = match self {
            Self::Unmarked => {
                let no_mark = 0;
                encode_mark(body, no_mark);
                PRIORITY_UNMARKED
            }
            Self::Mark(number) => {
                encode_mark(body, number);
                PRIORITY_SELECTED
            }
            Self::Source(address) => {
                body.attribute(FRA_SRC, &address.octets());
                PRIORITY_SELECTED
            }
        };

        body.attribute(FRA_PRIORITY, &priority.to_ne_bytes());
        body.attribute(FRA_TABLE, &self.table().to_ne_bytes());
    }
}

fn encode_mark(body: &mut Buffer, mark: u16) {
    body.attribute(FRA_FWMARK, &u32::from(mark).to_ne_bytes());
    body.attribute(FRA_FWMASK, &u32::MAX.to_ne_bytes());
}

/// Blocking version of [`Links::set_policy_route`] for the calling thread's namespace.
pub(crate) fn set_policy_route_in_current_ns(
    selector: Selector,
    route: Option<Route>,
) -> io::Result<()> {
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
    // Add the default route of the selector's table first, so the rule never selects an empty one.
    if let Some(route) = route {
        route::set_in_table(&socket, &[(Ipv4Net::default(), route)], selector.table())?;
    }
    add_rule(&socket, |body| selector.encode(body))
}

fn defer_local_in_current_ns() -> io::Result<()> {
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
    add_rule(&socket, |body| encode_local_rule(body, PRIORITY_DEFERRED_LOCAL))?;
    delete_rule(&socket, |body| encode_local_rule(body, PRIORITY_LOCAL))
}

fn encode_local_rule(body: &mut Buffer, priority: u32) {
    let mut header = [0; HEADER_LEN];
    header[FAMILY_OFFSET] = libc::AF_INET as u8;
    header[ACTION_OFFSET] = FR_ACT_TO_TBL;
    body.raw(&header);
    body.attribute(FRA_PRIORITY, &priority.to_ne_bytes());
    body.attribute(FRA_TABLE, &u32::from(libc::RT_TABLE_LOCAL).to_ne_bytes());
}

fn delete_in_current_ns(selector: Selector) -> io::Result<()> {
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
    delete_rule(&socket, |body| selector.encode(body))?;

    // The rule for unmarked packets selects the main table, whose default route must remain.
    if selector == Selector::Unmarked {
        return Ok(());
    }
    route::delete_from_table(&socket, Ipv4Net::default(), selector.table())
}

fn add_rule(socket: &Socket, encode: impl FnOnce(&mut Buffer)) -> io::Result<()> {
    change_rule(socket, libc::RTM_NEWRULE, NLM_F_CREATE | NLM_F_EXCL, encode, libc::EEXIST)
}

fn delete_rule(socket: &Socket, encode: impl FnOnce(&mut Buffer)) -> io::Result<()> {
    change_rule(socket, libc::RTM_DELRULE, NO_FLAGS, encode, libc::ENOENT)
}

/// Adds or deletes a rule. `ignored_errno` indicates that the change was already applied and is
/// treated as success.
fn change_rule(
    socket: &Socket,
    kind: u16,
    flags: u16,
    encode: impl FnOnce(&mut Buffer),
    ignored_errno: i32,
) -> io::Result<()> {
    let mut request = Buffer::default();
    request.netlink_message(kind, flags | NLM_F_ACK, SINGLE_REQUEST, encode);
    socket.send(&request)?;
    match socket.wait_for_ack(SINGLE_REQUEST) {
        Err(error) if error.raw_os_error() == Some(ignored_errno) => Ok(()),
        other => other,
    }
}

pub(super) fn list_in_current_ns() -> io::Result<PolicyRoutes> {
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
    let mut request = Buffer::default();
    request.netlink_message(libc::RTM_GETRULE, NLM_F_DUMP, SINGLE_REQUEST, |body| {
        let mut header = [0; HEADER_LEN];
        header[FAMILY_OFFSET] = libc::AF_INET as u8;
        body.raw(&header);
    });
    socket.send(&request)?;
    let mut selectors = BTreeSet::new();
    socket.receive(SINGLE_REQUEST, |body| selectors.extend(parse_rule(body)))?;

    let routes = route::list_all_tables(&socket)?;
    let mut policy_routes = PolicyRoutes::new();
    for selector in selectors {
        let route = match selector {
            Selector::Unmarked => None,
            _ => routes.get(&(selector.table(), Ipv4Net::default())).copied(),
        };
        policy_routes.insert(selector, route);
    }
    Ok(policy_routes)
}

fn parse_rule(body: &[u8]) -> Option<Selector> {
    let mut source = None;
    let mut mark = 0;
    let mut table = 0;
    let mut priority = 0;
    for (kind, value) in attributes(body.get(HEADER_LEN..)?) {
        let Ok(value) = <[u8; 4]>::try_from(value) else { continue };
        match kind {
            FRA_SRC => source = Some(Ipv4Addr::from(value)),
            FRA_FWMARK => mark = u32::from_ne_bytes(value),
            FRA_TABLE => table = u32::from_ne_bytes(value),
            FRA_PRIORITY => priority = u32::from_ne_bytes(value),
            _ => {}
        }
    }

    // Recognize this crate's rules by their priority and table. The table of a mark is the base
    // plus that mark.
    match (priority, table) {
        (PRIORITY_UNMARKED, TABLE_MAIN) => Some(Selector::Unmarked),
        (PRIORITY_SELECTED, SOURCE_TABLE) => source.map(Selector::Source),
        (PRIORITY_SELECTED, _) if table.checked_sub(MARK_TABLE_BASE) == Some(mark) => {
            u16::try_from(mark).ok().map(Selector::Mark)
        }
        _ => None,
    }
}
