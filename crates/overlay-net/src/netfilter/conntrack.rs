//! Connection tracking entries (flows) in one namespace. After a flow is deleted, its next packet
//! creates a new flow using the current rules.
//!
//! A flow has two tuples. The *original* one has the addresses as the client sent them. The *reply*
//! one has those that the server answers with, so it shows the result of NAT: for a connection to a
//! virtual IP, its source is the selected backend.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::uapi::*;
use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;
use crate::netlink::message::{
    Buffer, SINGLE_REQUEST, Socket, attributes, find_attribute, netfilter_payload, no_attributes,
};

const GET_FLOWS: u16 = conntrack_message_type(IPCTNL_MSG_CT_GET);
const DELETE_FLOW: u16 = conntrack_message_type(IPCTNL_MSG_CT_DELETE);
const GET_STATS: u16 = conntrack_message_type(IPCTNL_MSG_CT_GET_STATS);
const IPV4: u8 = libc::NFPROTO_IPV4 as u8;
const ANY_FAMILY: u8 = libc::NFPROTO_UNSPEC as u8;
/// Sequence number of a deletion, which differs from that of the preceding dump.
const DELETE_SEQUENCE: u32 = SINGLE_REQUEST + 1;
/// Number of addresses above which one dump is cheaper than two flushes for each.
const MAX_FLUSHED_ADDRESSES: usize = 16;

/// One direction of a flow. By default, IPv6 addresses are represented by their embedded IPv4
/// address. The ports are 0 for a protocol that has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tuple<A = Ipv4Addr> {
    pub source: A,
    pub destination: A,
    pub protocol: u8,
    pub source_port: u16,
    pub destination_port: u16,
}

impl Tuple<IpAddr> {
    /// Returns the tuple of the opposite direction.
    pub fn reversed(self) -> Self {
        Self {
            source: self.destination,
            destination: self.source,
            protocol: self.protocol,
            source_port: self.destination_port,
            destination_port: self.source_port,
        }
    }

    fn to_ipv4(self) -> Tuple {
        Tuple {
            source: embedded_ipv4(self.source),
            destination: embedded_ipv4(self.destination),
            protocol: self.protocol,
            source_port: self.source_port,
            destination_port: self.destination_port,
        }
    }
}

/// The tuples of a flow, with complete addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Connection {
    pub original: Tuple<IpAddr>,
    pub reply: Tuple<IpAddr>,
}

impl Connection {
    /// Parses the attributes of a dumped flow or of an event.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let original = parse_tuple(find_attribute(bytes, CTA_TUPLE_ORIG)?)?;
        let reply = parse_tuple(find_attribute(bytes, CTA_TUPLE_REPLY)?)?;
        Some(Self { original, reply })
    }
}

/// A tracked connection, identified by its original and reply tuples.
#[derive(Clone, Debug)]
pub(crate) struct Flow {
    pub original: Tuple,
    pub reply: Tuple,
    /// The complete source address of `original`.
    pub client: IpAddr,
    /// Whether the server has sent any packet.
    pub is_answered: bool,
    /// The reply tuple in the kernel's encoding, which identifies the flow for deletion. A client
    /// can reuse its port between the dump and the deletion. The new flow then has the same
    /// original tuple, but its reply tuple names another backend.
    encoded_reply: Vec<u8>,
    /// The kernel's ID of the flow: a hash of the original tuple and the entry's address in memory.
    /// The ID alone is ambiguous, because a flow that replaces this one has the same original tuple
    /// and is usually allocated at the same address.
    id: Vec<u8>,
}

impl Flow {
    /// Returns whether `address` is the client or the server of this flow.
    pub fn involves(&self, address: Ipv4Addr) -> bool {
        self.original.source == address || self.reply.source == address
    }
}

/// Handle to the conntrack table of one namespace. The socket is kept open because closing it after
/// a rule deletion blocks for about 20 ms, until no CPU uses the deleted rules.
#[derive(Clone, Debug)]
pub(crate) struct ConntrackTable(Arc<Mutex<Socket>>);

impl ConntrackTable {
    pub async fn open(ns: &NetNs) -> Result<Self> {
        Ok(Self(Arc::new(Mutex::new(Socket::open_netfilter(ns).await?))))
    }

    /// Deletes the IPv4 flows matching `is_stale` and returns the number deleted.
    pub async fn delete_ipv4(
        &self,
        is_stale: impl Fn(&Flow) -> bool + Send + 'static,
    ) -> Result<usize> {
        self.delete_family(IPV4, is_stale).await
    }

    /// Deletes the IPv4 and IPv6 flows matching `is_stale` and returns the number deleted.
    pub async fn delete(&self, is_stale: impl Fn(&Flow) -> bool + Send + 'static) -> Result<usize> {
        self.delete_family(ANY_FAMILY, is_stale).await
    }

    async fn delete_family(
        &self,
        family: u8,
        is_stale: impl Fn(&Flow) -> bool + Send + 'static,
    ) -> Result<usize> {
        let socket = Arc::clone(&self.0);
        let task = move || delete_matching(&socket.lock(), family, &is_stale);
        spawn_blocking(task).await?.context(|| "delete conntrack entries".to_owned())
    }
}

/// The flows of one network's containers.
#[derive(Clone, Debug)]
pub(crate) struct ContainerFlows {
    pub table: ConntrackTable,
    pub has_ipv6: bool,
}

impl ContainerFlows {
    /// Deletes the flows whose client or server is one of `addresses`.
    ///
    /// All namespaces share one hash table. A dump locks each of its buckets, even with a filter,
    /// which takes 10 ms for 262,144 buckets. A flush skips the empty ones and takes 0.2 ms.
    pub async fn delete(&self, addresses: Vec<Ipv4Addr>) -> Result<()> {
        let socket = Arc::clone(&self.table.0);
        // A filter cannot match the IPv4 address that is embedded in an IPv6 address.
        let can_flush = !self.has_ipv6 && addresses.len() <= MAX_FLUSHED_ADDRESSES;

        let task = move || {
            let socket = socket.lock();
            // Older kernels have no filter for a flush, and reject its incomplete tuple.
            if can_flush && addresses.iter().all(|address| flush(&socket, *address).is_ok()) {
                return Ok(());
            }
            let is_stale = |flow: &Flow| addresses.iter().any(|address| flow.involves(*address));
            delete_matching(&socket, ANY_FAMILY, is_stale).map(drop)
        };
        spawn_blocking(task).await?.context(|| "delete conntrack entries".to_owned())
    }
}

/// Makes the kernel delete the IPv4 flows, in all zones, that [involve](Flow::involves) `address`.
fn flush(socket: &Socket, address: Ipv4Addr) -> io::Result<()> {
    for (direction, flags) in
        [(CTA_TUPLE_ORIG, CTA_FILTER_ORIG_FLAGS), (CTA_TUPLE_REPLY, CTA_FILTER_REPLY_FLAGS)]
    {
        let mut request = Buffer::default();
        request.netfilter_message(DELETE_FLOW, NLM_F_ACK, DELETE_SEQUENCE, IPV4, |body| {
            body.nested(direction, |tuple| {
                tuple.nested(CTA_TUPLE_IP, |ip| ip.attribute(CTA_IP_V4_SRC, &address.octets()));
            });
            body.nested(CTA_FILTER, |filter| {
                filter.attribute(flags, &CTA_FILTER_F_CTA_IP_SRC.to_ne_bytes());
            });
        });
        socket.query(&request, DELETE_SEQUENCE)?;
    }
    Ok(())
}

/// Passes each IPv4 and IPv6 flow in the namespace of `socket` to `callback`. Blocks the thread.
pub(super) fn for_each_connection(
    socket: &Socket,
    mut callback: impl FnMut(Connection),
) -> io::Result<()> {
    dump(socket, ANY_FAMILY, |body| {
        if let Some(connection) = Connection::parse(netfilter_payload(body)) {
            callback(connection);
        }
    })
}

/// Passes the message body of each flow to `callback`.
fn dump(socket: &Socket, family: u8, callback: impl FnMut(&[u8])) -> io::Result<()> {
    // Avoid the expensive dump in a namespace without flows.
    if count_flows(socket)? == 0 {
        return Ok(());
    }

    let mut request = Buffer::default();
    request.netfilter_message(GET_FLOWS, NLM_F_DUMP, SINGLE_REQUEST, family, no_attributes);
    socket.send(&request)?;
    socket.receive(SINGLE_REQUEST, callback)
}

/// Returns the matching flows, each with its address family.
fn list_matching(
    socket: &Socket,
    family: u8,
    matches: impl Fn(&Flow) -> bool,
) -> io::Result<Vec<(u8, Flow)>> {
    let mut flows = Vec::new();
    dump(socket, family, |body| {
        if let Some(flow) = parse_flow(netfilter_payload(body))
            && matches(&flow)
        {
            // The netfilter header starts with the flow's own family, which a deletion must name.
            let family = body.first().copied().unwrap_or_default();
            flows.push((family, flow));
        }
    })?;
    Ok(flows)
}

fn delete_matching(
    socket: &Socket,
    family: u8,
    is_stale: impl Fn(&Flow) -> bool,
) -> io::Result<usize> {
    let flows = list_matching(socket, family, is_stale)?;

    let mut deleted = 0;
    for (family, flow) in &flows {
        let mut request = Buffer::default();
        request.netfilter_message(DELETE_FLOW, NLM_F_ACK, DELETE_SEQUENCE, *family, |body| {
            body.nested(CTA_TUPLE_REPLY, |tuple| tuple.raw(&flow.encoded_reply));
            body.attribute(CTA_ID, &flow.id);
        });
        match socket.query(&request, DELETE_SEQUENCE) {
            // The flow expired after it was listed.
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {}
            Err(error) => return Err(error),
            Ok(_) => deleted += 1,
        }
    }
    Ok(deleted)
}

/// Returns the number of flows in the namespace. This reads a kernel counter, whereas a dump scans
/// the flows of all namespaces.
fn count_flows(socket: &Socket) -> io::Result<u32> {
    let mut request = Buffer::default();
    request.netfilter_message(GET_STATS, NLM_F_ACK, SINGLE_REQUEST, ANY_FAMILY, no_attributes);
    let response = socket.query(&request, SINGLE_REQUEST)?;

    match find_attribute(&response, CTA_STATS_GLOBAL_ENTRIES) {
        Some(&[a, b, c, d]) => Ok(u32::from_be_bytes([a, b, c, d])),
        _ => Err(io::Error::other("missing flow count in response")),
    }
}

fn parse_flow(bytes: &[u8]) -> Option<Flow> {
    let mut original: Option<Tuple<IpAddr>> = None;
    let mut reply = None;
    let mut encoded_reply = Vec::new();
    let mut id = Vec::new();
    let mut status = None;

    for (kind, value) in attributes(bytes) {
        match kind {
            CTA_TUPLE_ORIG => original = parse_tuple(value),
            CTA_TUPLE_REPLY => {
                reply = parse_tuple(value).map(Tuple::to_ipv4);
                encoded_reply = value.to_vec();
            }
            CTA_STATUS => status = value.try_into().ok().map(u32::from_be_bytes),
            CTA_ID => id = value.to_vec(),
            _ => {}
        }
    }

    let is_answered = status? & IPS_SEEN_REPLY != 0;
    let (client, original) = (original?.source, original?.to_ipv4());
    Some(Flow { original, reply: reply?, client, is_answered, encoded_reply, id })
}

fn parse_tuple(bytes: &[u8]) -> Option<Tuple<IpAddr>> {
    let mut source = None;
    let mut destination = None;
    let mut protocol = 0;
    let mut source_port = 0;
    let mut destination_port = 0;

    // A tuple has two groups of nested attributes: the addresses, and the protocol with its ports.
    for (group, members) in attributes(bytes) {
        for (member, value) in attributes(members) {
            match (group, member) {
                (CTA_TUPLE_IP, CTA_IP_V4_SRC | CTA_IP_V6_SRC) => source = parse_address(value),
                (CTA_TUPLE_IP, CTA_IP_V4_DST | CTA_IP_V6_DST) => destination = parse_address(value),
                (CTA_TUPLE_PROTO, CTA_PROTO_NUM) => protocol = value.first().copied()?,
                (CTA_TUPLE_PROTO, CTA_PROTO_SRC_PORT) => source_port = parse_port(value)?,
                (CTA_TUPLE_PROTO, CTA_PROTO_DST_PORT) => destination_port = parse_port(value)?,
                _ => {}
            }
        }
    }

    Some(Tuple {
        source: source?,
        destination: destination?,
        protocol,
        source_port,
        destination_port,
    })
}

/// Parses the 4 or 16 bytes of an address.
pub(super) fn parse_address(value: &[u8]) -> Option<IpAddr> {
    match <[u8; 4]>::try_from(value) {
        Ok(octets) => Some(octets.into()),
        Err(_) => <[u8; 16]>::try_from(value).ok().map(IpAddr::from),
    }
}

/// Returns an IPv4 address, or the one that is embedded in the last four bytes of an IPv6 address.
pub(crate) fn embedded_ipv4(address: IpAddr) -> Ipv4Addr {
    match address {
        IpAddr::V4(address) => address,
        IpAddr::V6(address) => Ipv4Addr::from_bits(address.to_bits() as u32),
    }
}

pub(super) fn parse_port(value: &[u8]) -> Option<u16> {
    value.try_into().ok().map(u16::from_be_bytes)
}
