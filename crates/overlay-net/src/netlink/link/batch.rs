//! Batches rtnetlink changes into a single system call, issued from a thread in the target
//! namespace. Container startup blocks on these changes, and separate calls would each add
//! scheduling latency.

use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use netlink_packet_core::{Emitable, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{AddressAttribute, AddressFlags};
use netlink_packet_route::route::RouteMessage;
use nix::sys::socket::SockProtocol;
use rtnetlink::{AddressMessageBuilder, LinkUnspec};

use super::{Mac, Neighbor, Route, Veth};
use crate::netlink::message::{Buffer, NO_FLAGS, Socket};

/// Maximum number of messages per system call. The responses fit in the receive buffer even if
/// every message fails.
const MESSAGES_PER_CALL: usize = 200;
/// Sequence number of all messages in a system call but the last.
const EARLIER_SEQUENCE: u32 = 1;
/// Sequence number of the last message in a system call. It differs, so that an error for an
/// earlier message is not mistaken for the end of the responses.
const LAST_SEQUENCE: u32 = 2;

/// An ordered list of rtnetlink changes, each with its `NLM_F_*` flags.
#[derive(Debug, Default)]
pub(crate) struct Batch(Vec<(RouteNetlinkMessage, u16)>);

impl Batch {
    /// Adds a veth pair. The local end is created in this namespace and brought up.
    pub fn add_veth(self, veth: &Veth<'_>) -> Self {
        self.with_message(RouteNetlinkMessage::NewLink(veth.message()), NLM_F_CREATE | NLM_F_EXCL)
    }

    /// Brings a link up.
    pub fn set_up(self, name: &str) -> Self {
        let message = LinkUnspec::new_with_name(name).up().build();
        self.with_message(RouteNetlinkMessage::NewLink(message), NO_FLAGS)
    }

    /// Deletes a link.
    pub fn delete(self, name: &str) -> Self {
        let message = LinkUnspec::new_with_name(name).build();
        self.with_message(RouteNetlinkMessage::DelLink(message), NO_FLAGS)
    }

    /// Like [`Batch::delete`], but takes a link index.
    pub fn delete_by_index(self, link: u32) -> Self {
        let message = LinkUnspec::new_with_ifindex(link).build();
        self.with_message(RouteNetlinkMessage::DelLink(message), NO_FLAGS)
    }

    /// Adds an address to a link without a prefix route.
    pub fn add_address(self, link: u32, address: Ipv4Addr, prefix_len: u8) -> Self {
        let builder = AddressMessageBuilder::<Ipv4Addr>::new().ifindex(link);
        let mut message = builder.address(address, prefix_len).build();
        message.attributes.push(AddressAttribute::Flags(AddressFlags::NoPrefixRoute));
        self.with_message(RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_REPLACE)
    }

    /// Adds or replaces a permanent neighbor entry.
    pub fn add_neighbor(self, link: u32, address: Ipv4Addr, mac: Mac) -> Self {
        let message = Neighbor::Address { address, mac }.message(link);
        self.with_message(RouteNetlinkMessage::NewNeighbour(message), NLM_F_CREATE | NLM_F_REPLACE)
    }

    /// Adds or replaces routes.
    pub fn add_routes(self, routes: impl IntoIterator<Item = (Ipv4Net, Route)>) -> Self {
        self.add_route_messages(routes.into_iter().map(|(to, route)| route.message(to)))
    }

    /// Adds or replaces routes of either address family.
    pub fn add_route_messages(mut self, routes: impl IntoIterator<Item = RouteMessage>) -> Self {
        for route in routes {
            self.0.push((RouteNetlinkMessage::NewRoute(route), NLM_F_CREATE | NLM_F_REPLACE));
        }
        self
    }

    /// Adds any change, with its `NLM_F_*` flags.
    pub fn with_message(mut self, message: RouteNetlinkMessage, flags: u16) -> Self {
        self.0.push((message, flags));
        self
    }

    /// Opens a socket in the calling thread's namespace and applies the batch.
    pub fn open_and_commit(&self) -> io::Result<()> {
        self.commit(&Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?)
    }

    /// Applies the batch. If the kernel rejects a change, it still processes the remaining messages
    /// of that system call.
    pub fn commit(&self, socket: &Socket) -> io::Result<()> {
        for chunk in self.0.chunks(MESSAGES_PER_CALL) {
            let mut batch = Buffer::default();
            let mut last_offset = 0;
            for (message, flags) in chunk {
                last_offset = batch.len();
                append_message(&mut batch, message, *flags)?;
            }

            // Only the last message is acknowledged, but errors are reported for every message.
            batch.request_ack(last_offset, LAST_SEQUENCE);
            socket.send(&batch)?;
            socket.wait_for_ack(LAST_SEQUENCE)?;
        }
        Ok(())
    }
}

/// Serializes a message and appends it to `batch`.
pub(super) fn append_message(
    batch: &mut Buffer,
    message: &RouteNetlinkMessage,
    flags: u16,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    message.emit(&mut bytes).map_err(io::Error::other)?;

    batch.netlink_message(message.message_type(), flags, EARLIER_SEQUENCE, |body| body.raw(&bytes));
    Ok(())
}
