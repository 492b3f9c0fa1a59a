//! Lists links, addresses and neighbors. The `rtnetlink` crate is not used for this, because an
//! interrupted dump must be repeated, and an object that it cannot parse must be skipped.

use std::io;

use netlink_packet_core::{NLM_F_DUMP, Parseable};
use netlink_packet_route::address::AddressMessage;
use netlink_packet_route::link::LinkMessage;
use netlink_packet_route::neighbour::NeighbourMessage;
use nix::sys::socket::SockProtocol;

use super::Links;
use crate::error::{Context, Result};
use crate::netlink::message::{Buffer, SINGLE_REQUEST, Socket};

/// A kind of object that the kernel can list.
pub(crate) trait Dumpable: Parseable<[u8]> + Sized + Send + 'static {
    /// Name of the objects in error messages.
    const NAME: &'static str;
    /// Message type of the request.
    const REQUEST: u16;
    /// Size in bytes of the request's header, whose first byte is the address family.
    const HEADER_LEN: usize;
}

impl Dumpable for LinkMessage {
    const NAME: &'static str = "links";
    const REQUEST: u16 = libc::RTM_GETLINK;
    const HEADER_LEN: usize = 16;
}

impl Dumpable for AddressMessage {
    const NAME: &'static str = "addresses";
    const REQUEST: u16 = libc::RTM_GETADDR;
    const HEADER_LEN: usize = 8;
}

impl Dumpable for NeighbourMessage {
    const NAME: &'static str = "neighbors";
    const REQUEST: u16 = libc::RTM_GETNEIGH;
    const HEADER_LEN: usize = 12;
}

impl Links {
    /// Lists the objects of an `AF_*` address family.
    pub(super) async fn dump<T: Dumpable>(&self, family: libc::c_int) -> Result<Vec<T>> {
        self.ns.run(move || dump_in_current_ns::<T>(family)).await?
    }
}

/// Like [`Links::dump`], for the calling thread's namespace.
pub(crate) fn dump_in_current_ns<T: Dumpable>(family: libc::c_int) -> Result<Vec<T>> {
    read_objects::<T>(family).context(|| format!("list {}", T::NAME))
}

fn read_objects<T: Dumpable>(family: libc::c_int) -> io::Result<Vec<T>> {
    let mut header = vec![0; T::HEADER_LEN];
    header[0] = family as u8;
    let mut request = Buffer::default();
    request.netlink_message(T::REQUEST, NLM_F_DUMP, SINGLE_REQUEST, |body| body.raw(&header));

    // An unrelated object that the library cannot parse must not prevent all configuration.
    let mut objects = Vec::new();
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
    socket.dump(&request, |body| objects.extend(T::parse(body).ok()))?;
    Ok(objects)
}
