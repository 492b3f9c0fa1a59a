//! Tracks whether a namespace has changed since it was last read, using rtnetlink notifications.

use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, setsockopt,
    socket, sockopt,
};

use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;

/// Receive buffer size in bytes. Notifications are not parsed, and an overflow also indicates a
/// change.
const RECV_BUFFER_SIZE: usize = 2048;
/// Maximum number of notifications discarded per check. It exceeds the number that fit in the
/// receive buffer.
const MAX_NOTIFICATIONS: usize = 32;

/// A set of rtnetlink multicast groups.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Groups(u32);

impl Groups {
    /// IPv4 and IPv6 addresses.
    pub const ADDRESSES: Self =
        Self(0).with(libc::RTNLGRP_IPV4_IFADDR).with(libc::RTNLGRP_IPV6_IFADDR);
    /// Links, and IPv4 addresses, routes, routing rules and forwarding settings.
    pub const HOST: Self = Self(0)
        .with(libc::RTNLGRP_LINK)
        .with(libc::RTNLGRP_IPV4_IFADDR)
        .with(libc::RTNLGRP_IPV4_ROUTE)
        .with(libc::RTNLGRP_IPV4_RULE)
        .with(libc::RTNLGRP_IPV4_NETCONF);
    /// Everything in [`Groups::HOST`], and IPv6 addresses.
    pub const HOST_AND_IPV6: Self = Self::HOST.with(libc::RTNLGRP_IPV6_IFADDR);
    /// Everything in [`Groups::HOST`], the same for IPv6, and neighbors.
    pub const ALL: Self = Self::HOST
        .with(libc::RTNLGRP_NEIGH)
        .with(libc::RTNLGRP_IPV6_IFADDR)
        .with(libc::RTNLGRP_IPV6_ROUTE)
        .with(libc::RTNLGRP_IPV6_RULE)
        .with(libc::RTNLGRP_IPV6_NETCONF);

    const fn with(self, group: u32) -> Self {
        // Groups are numbered from 1.
        Self(self.0 | (1 << (group - 1)))
    }
}

/// Validity of the last read of a namespace. Notifications wake no thread: they are queued until
/// the next check. The socket keeps the namespace alive.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    socket: Option<OwnedFd>,
    /// Time of the last complete read, or `None` if the namespace has changed since.
    read_at: Option<Instant>,
}

impl Watch {
    /// Subscribes to notifications if necessary. Must be called before the namespace is read.
    pub async fn begin_read(&mut self, ns: &NetNs, groups: Groups) -> Result<()> {
        self.invalidate();
        if self.socket.is_none() {
            let socket = ns.run(move || subscribe(groups)).await?;
            self.socket = Some(socket.context(|| "subscribe to network changes".to_owned())?);
        }
        Ok(())
    }

    /// Records that the read has succeeded.
    pub fn finish_read(&mut self) {
        // Without a subscription, later changes would go unnoticed, so the read is never current.
        self.read_at = if self.socket.is_some() { Some(Instant::now()) } else { None };
    }

    pub fn invalidate(&mut self) {
        self.read_at = None;
    }

    /// Returns whether the last read is younger than `max_age` and no change has been notified
    /// since it began. Does not block.
    pub fn is_current(&mut self, max_age: Duration) -> bool {
        if self.socket.as_ref().is_some_and(discard_notifications) {
            self.invalidate();
        }
        self.read_at.is_some_and(|read_at| read_at.elapsed() < max_age)
    }
}

pub(super) fn subscribe(groups: Groups) -> nix::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
    setsockopt(&socket, sockopt::RcvBuf, &RECV_BUFFER_SIZE)?;
    // Port ID 0 lets the kernel assign one.
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups.0))?;
    Ok(socket)
}

/// Empties the receive buffer. Returns whether it had a notification or an error, such as an
/// overflow.
fn discard_notifications(socket: &OwnedFd) -> bool {
    let mut was_notified = false;
    for _ in 0..MAX_NOTIFICATIONS {
        if recv(socket.as_raw_fd(), &mut [0], MsgFlags::empty()) == Err(Errno::EAGAIN) {
            break;
        }
        was_notified = true;
    }
    was_notified
}
