//! Generic netlink message encoding, decoding and socket I/O. Used where the netlink library lacks
//! support (netfilter) or is too slow (thousands of routes).
//!
//! A message is a header followed by attributes, each of which is a length, a type and a value. The
//! kernel ends its response to a request with an acknowledgment, an error or the end of a dump,
//! which repeats the request's sequence number.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use netlink_packet_core::{NLA_F_NESTED, NLA_TYPE_MASK, NLM_F_ACK, NLM_F_DUMP_INTR, NLM_F_REQUEST};
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, send,
    setsockopt, socket, sockopt,
};

use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;

// Size and field offsets of `struct nlmsghdr`.
const HEADER_LEN: usize = 16;
const LENGTH_OFFSET: usize = 0;
const TYPE_OFFSET: usize = 4;
const FLAGS_OFFSET: usize = 6;
const SEQUENCE_OFFSET: usize = 8;
/// Size of `struct nfgenmsg`, which follows the netlink header in netfilter messages.
const NETFILTER_HEADER_LEN: usize = 4;
/// Size of `struct nlattr`, which is the length and the type of an attribute.
const ATTRIBUTE_HEADER_LEN: usize = 4;
/// Messages and attributes are padded to a multiple of this many bytes.
const ALIGNMENT: usize = 4;
/// Socket send buffer size in bytes. An nftables transaction must fit in a single datagram; this is
/// enough for about 20,000 services.
const SEND_BUFFER_SIZE: usize = 32 << 20;
/// Receive buffer size in bytes. The kernel sends dumps in chunks of at most 32 KiB.
const RECV_BUFFER_SIZE: usize = 64 << 10;
/// Size in bytes of the kernel's queue of notifications for one socket, which the kernel doubles.
/// It holds about 4,000 conntrack events, and takes memory only for those that are queued.
const NOTIFICATION_QUEUE_SIZE: usize = 2 << 20;
/// Maximum number of datagrams that one call of [`Socket::read_notifications`] reads.
const MAX_NOTIFICATIONS: usize = 8192;
/// Maximum number of times that an interrupted dump is repeated, and the delay before each.
const MAX_DUMP_RETRIES: u32 = 50;
const DUMP_RETRY_DELAY: Duration = Duration::from_millis(2);

/// The types of the messages that end a response.
const NLMSG_ERROR: u16 = libc::NLMSG_ERROR as u16;
const NLMSG_DONE: u16 = libc::NLMSG_DONE as u16;

/// Sequence number of a request that is sent alone. It can be reused, because each response is read
/// completely before the next request is sent.
pub(crate) const SINGLE_REQUEST: u32 = 1;
/// The flags of a message that needs no `NLM_F_*` flag.
pub(crate) const NO_FLAGS: u16 = 0;

/// The `body` of a message or of a nested attribute that has no attributes.
pub(crate) fn no_attributes(_: &mut Buffer) {}

/// A growable buffer of encoded messages or attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Buffer(Vec<u8>);

/// A netlink socket bound to a namespace. Calls block only while the kernel processes the request.
#[derive(Debug)]
pub(crate) struct Socket(OwnedFd);

impl Buffer {
    /// Appends a netfilter message for an `NFPROTO_*` family. `body` writes the attributes.
    pub fn netfilter_message(
        &mut self,
        kind: u16,
        flags: u16,
        sequence: u32,
        family: u8,
        body: impl FnOnce(&mut Self),
    ) {
        let no_resource = 0;
        self.netlink_message(kind, flags, sequence, |message| {
            message.netfilter_header(family, no_resource);
            body(message);
        });
    }

    /// Appends the message that begins or ends an nftables transaction.
    pub fn batch_delimiter(&mut self, kind: libc::c_int, sequence: u32) {
        self.netlink_message(kind as u16, NO_FLAGS, sequence, |message| {
            message.netfilter_header(libc::NFPROTO_UNSPEC as u8, libc::NFNL_SUBSYS_NFTABLES as u16);
        });
    }

    /// Appends a `struct nfgenmsg`.
    pub fn netfilter_header(&mut self, family: u8, resource_id: u16) {
        self.raw(&[family, libc::NFNETLINK_V0 as u8]);
        self.raw(&resource_id.to_be_bytes());
    }

    /// Appends a message of any type. `body` writes everything that follows the netlink header.
    pub fn netlink_message(
        &mut self,
        kind: u16,
        flags: u16,
        sequence: u32,
        body: impl FnOnce(&mut Self),
    ) {
        // `struct nlmsghdr`: length (set below), type, flags, sequence number and port ID.
        let start = self.0.len();
        self.0.extend([0; 4]);
        self.0.extend(kind.to_ne_bytes());
        self.0.extend((flags | NLM_F_REQUEST).to_ne_bytes());
        self.0.extend(sequence.to_ne_bytes());
        self.0.extend([0; 4]);
        body(self);

        let length = (self.0.len() - start) as u32;
        let length_offset = start + LENGTH_OFFSET;
        self.0[length_offset..length_offset + 4].copy_from_slice(&length.to_ne_bytes());
    }

    /// Sets the sequence number of the message at offset `start` and requests an acknowledgment for
    /// it.
    pub fn request_ack(&mut self, start: usize, sequence: u32) {
        let flags_offset = start + FLAGS_OFFSET;
        let old_flags = u16::from_ne_bytes([self.0[flags_offset], self.0[flags_offset + 1]]);
        self.0[flags_offset..flags_offset + 2]
            .copy_from_slice(&(old_flags | NLM_F_ACK).to_ne_bytes());

        let sequence_offset = start + SEQUENCE_OFFSET;
        self.0[sequence_offset..sequence_offset + 4].copy_from_slice(&sequence.to_ne_bytes());
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Appends bytes without an attribute header or padding.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.0.extend(bytes);
    }

    pub fn attribute(&mut self, kind: u16, value: &[u8]) {
        self.attribute_header(kind, value.len());
        self.0.extend(value);
        self.pad();
    }

    /// Appends a 32-bit attribute in network byte order, as required by nftables.
    pub fn be32(&mut self, kind: u16, value: u32) {
        self.attribute(kind, &value.to_be_bytes());
    }

    /// Appends a NUL-terminated string attribute.
    pub fn string(&mut self, kind: u16, value: &str) {
        self.attribute_header(kind, value.len() + 1);
        self.0.extend(value.as_bytes());
        self.0.push(0);
        self.pad();
    }

    /// Appends a nested attribute. `body` writes the inner attributes.
    pub fn nested(&mut self, kind: u16, body: impl FnOnce(&mut Self)) {
        let start = self.0.len();
        self.attribute_header(kind | NLA_F_NESTED, 0);
        body(self);

        // The length is known only now, so overwrite it in the header.
        let length = (self.0.len() - start) as u16;
        self.0[start..start + 2].copy_from_slice(&length.to_ne_bytes());
    }

    fn attribute_header(&mut self, kind: u16, length: usize) {
        self.0.extend(((ATTRIBUTE_HEADER_LEN + length) as u16).to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
    }

    fn pad(&mut self) {
        self.0.resize(self.0.len().next_multiple_of(ALIGNMENT), 0);
    }
}

impl Socket {
    /// Opens a netfilter socket in `ns`.
    pub async fn open_netfilter(ns: &NetNs) -> Result<Self> {
        let open = || Self::open_in_current_ns(SockProtocol::NetlinkNetFilter);
        ns.run(open).await?.context(|| "open netfilter socket".to_owned())
    }

    /// Opens a socket in the calling thread's namespace.
    pub fn open_in_current_ns(protocol: SockProtocol) -> nix::Result<Self> {
        let socket =
            socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
        setsockopt(&socket, sockopt::SndBufForce, &SEND_BUFFER_SIZE)?;
        Ok(Self(socket))
    }

    /// Opens a socket for the IPsec configuration, a protocol that [`SockProtocol`] lacks.
    pub fn open_xfrm_in_current_ns() -> io::Result<Self> {
        use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};

        let (family, protocol) = (AddressFamily::NETLINK, Some(netlink::XFRM));
        Ok(Self(socket_with(family, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?))
    }

    pub fn send(&self, messages: &Buffer) -> io::Result<()> {
        send(self.0.as_raw_fd(), messages.bytes(), MsgFlags::empty())?;
        Ok(())
    }

    /// Receives messages until the request with sequence number `last` completes, and passes each
    /// message body to `callback`. Returns the first error that the kernel reported for any
    /// request, or `EINTR` if the objects of a dump changed while it was in progress.
    pub fn receive(&self, last: u32, mut callback: impl FnMut(&[u8])) -> io::Result<()> {
        let mut first_error = None;
        let mut buffer = vec![0; RECV_BUFFER_SIZE];

        loop {
            let length = recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
            for message in messages(&buffer[..length]) {
                first_error = first_error.or(message.errno());

                if !message.is_final() {
                    callback(message.body);
                } else if message.sequence == last {
                    return match first_error {
                        Some(errno) => Err(io::Error::from_raw_os_error(errno)),
                        None => Ok(()),
                    };
                }
            }
        }
    }

    /// Sends a dump request and passes each object to `callback`. The kernel sends a large dump in
    /// parts, and may skip objects if others are added or removed in between. Such a dump is
    /// discarded and repeated.
    pub fn dump(&self, request: &Buffer, mut callback: impl FnMut(&[u8])) -> io::Result<()> {
        let mut retries = 0;
        loop {
            let mut objects = Vec::new();
            self.send(request)?;

            match self.receive(SINGLE_REQUEST, |body| objects.push(body.to_vec())) {
                Ok(()) => {
                    objects.iter().for_each(|object| callback(object));
                    return Ok(());
                }
                Err(error)
                    if error.kind() == io::ErrorKind::Interrupted && retries < MAX_DUMP_RETRIES =>
                {
                    retries += 1;
                    std::thread::sleep(DUMP_RETRY_DELAY);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Prepares the socket for notifications, and joins the multicast groups in the mask `groups`.
    pub fn subscribe(&self, groups: u32) -> io::Result<()> {
        setsockopt(&self.0, sockopt::RcvBufForce, &NOTIFICATION_QUEUE_SIZE)?;
        // Port ID 0 lets the kernel assign one.
        bind(self.0.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
        Ok(())
    }

    /// Passes the body of each queued notification to `callback`, without waiting for more. Returns
    /// whether the queue has overflowed since the last call.
    pub fn read_notifications(&self, mut callback: impl FnMut(&[u8])) -> io::Result<bool> {
        let mut has_overflowed = false;
        let mut buffer = vec![0; RECV_BUFFER_SIZE];

        for _ in 0..MAX_NOTIFICATIONS {
            match recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT) {
                Ok(length) => messages(&buffer[..length])
                    .filter(|message| !message.is_final())
                    .for_each(|message| callback(message.body)),
                Err(Errno::EAGAIN) => break,
                Err(Errno::ENOBUFS) => has_overflowed = true,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(has_overflowed)
    }

    /// Like [`Socket::receive`], for requests that return no data.
    pub fn wait_for_ack(&self, last: u32) -> io::Result<()> {
        self.receive(last, |_body| {})
    }

    /// Sends a netfilter request and returns the attributes of the response, or an empty vector if
    /// there is no response.
    pub fn query(&self, request: &Buffer, sequence: u32) -> io::Result<Vec<u8>> {
        let mut response = Vec::new();
        self.send(request)?;
        self.receive(sequence, |body| response = netfilter_payload(body).to_vec())?;
        Ok(response)
    }
}

/// Returns the attributes in a netfilter message body.
pub(crate) fn netfilter_payload(body: &[u8]) -> &[u8] {
    body.get(NETFILTER_HEADER_LEN..).unwrap_or_default()
}

/// Iterates over the attributes of a message (without headers) or a nested attribute.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let head = bytes.get(..ATTRIBUTE_HEADER_LEN)?;
        let length = usize::from(u16::from_ne_bytes([head[0], head[1]]));
        let kind = u16::from_ne_bytes([head[2], head[3]]) & NLA_TYPE_MASK;
        let value = bytes.get(ATTRIBUTE_HEADER_LEN..length)?;
        bytes = bytes.get(length.next_multiple_of(ALIGNMENT)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// Returns the value of the first attribute of a kind.
pub(crate) fn find_attribute(bytes: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(kind, _)| *kind == wanted).map(|(_, value)| value)
}

/// A message from the kernel.
struct Message<'a> {
    kind: u16,
    flags: u16,
    sequence: u32,
    body: &'a [u8],
}

impl Message<'_> {
    /// Returns whether this is an acknowledgment, an error or the end of a dump.
    fn is_final(&self) -> bool {
        self.kind == NLMSG_ERROR || self.kind == NLMSG_DONE
    }

    /// Returns the failure that the message reports, if any.
    fn errno(&self) -> Option<i32> {
        // A final message starts with the negated errno, or with 0 on success.
        let code = read_u32(self.body, 0).unwrap_or(0) as i32;
        if self.is_final() && code < 0 {
            return Some(code.wrapping_neg());
        }
        (self.flags & NLM_F_DUMP_INTR != 0).then_some(libc::EINTR)
    }
}

/// Iterates over the messages in a datagram.
fn messages(mut bytes: &[u8]) -> impl Iterator<Item = Message<'_>> {
    std::iter::from_fn(move || {
        let length = read_u32(bytes, LENGTH_OFFSET)? as usize;
        let message = Message {
            kind: read_u16(bytes, TYPE_OFFSET)?,
            flags: read_u16(bytes, FLAGS_OFFSET)?,
            sequence: read_u32(bytes, SEQUENCE_OFFSET)?,
            body: bytes.get(HEADER_LEN..length)?,
        };
        bytes = bytes.get(length.next_multiple_of(ALIGNMENT)..).unwrap_or_default();
        Some(message)
    })
}

fn read_u16(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn read_u32(bytes: &[u8], offset: usize) -> Option<u32> {
    let field = bytes.get(offset..offset + 4)?;
    Some(u32::from_ne_bytes([field[0], field[1], field[2], field[3]]))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::*;

    /// Runs a dump against a fake kernel that has queued `responses`. Each is a message type, its
    /// flags and a number as its body.
    fn dump(responses: &[(u16, u16, i32)]) -> io::Result<Vec<u32>> {
        let (client, kernel) = UnixDatagram::pair()?;
        for (kind, flags, number) in responses {
            let mut response = Buffer::default();
            let body = number.to_ne_bytes();
            response.netlink_message(*kind, *flags, SINGLE_REQUEST, |message| message.raw(&body));
            kernel.send(response.bytes())?;
        }

        let mut objects = Vec::new();
        Socket(client.into()).dump(&Buffer::default(), |body| objects.extend(read_u32(body, 0)))?;
        Ok(objects)
    }

    #[test]
    fn interrupted_dump_is_repeated() {
        let object = |flags, number| (libc::RTM_NEWLINK, flags, number);
        let done = |flags| (NLMSG_DONE, flags, 0);
        let responses = [
            object(NLM_F_DUMP_INTR, 1),
            done(NO_FLAGS),
            object(NO_FLAGS, 2),
            done(NLM_F_DUMP_INTR),
            object(NO_FLAGS, 3),
            done(NO_FLAGS),
        ];
        assert_eq!(dump(&responses).unwrap(), [3]);
    }

    #[test]
    fn dump_that_fails_halfway_is_an_error() {
        let responses = [(libc::RTM_NEWLINK, NO_FLAGS, 1), (NLMSG_DONE, NO_FLAGS, -libc::ENOMEM)];
        assert_eq!(dump(&responses).unwrap_err().raw_os_error(), Some(libc::ENOMEM));
    }
}
