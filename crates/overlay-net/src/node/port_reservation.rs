//! Reserves published host ports by binding sockets that never listen. Conflicting binds by other
//! containers or host processes then fail, and the kernel can assign ephemeral ports.

use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, SockaddrStorage, bind, getsockname,
    setsockopt, socket, sockopt,
};

use crate::error::{Context, Result};
use crate::port_owner::PortClaim;
use crate::record::BoundPort;
use crate::table::Protocol;

/// A host port reservation, released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    /// The bound address and port. The kernel has assigned the port if 0 was requested.
    pub claim: PortClaim,
    socket: OwnedFd,
}

/// The addresses that a socket may be bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AddressCheck {
    /// Only those that the host has.
    Local,
    /// Any, because the address may belong to another node or move to this one later.
    None,
}

/// Reserves a port in the calling thread's namespace. Fails with `EADDRINUSE` if the port is in
/// use.
pub(crate) fn reserve(
    mut address: SocketAddr,
    protocol: Protocol,
    check: AddressCheck,
) -> Result<Reservation> {
    let operation = move || format!("bind host port {address}/{protocol}");
    let socket = bind_socket(address, protocol, check).context(operation)?;
    // Nearly all servers set this option, and could otherwise listen on the port too.
    setsockopt(&socket, sockopt::ReuseAddr, &false).context(operation)?;

    let bound = getsockname::<SockaddrStorage>(socket.as_raw_fd()).context(operation)?;
    let ipv4_port = bound.as_sockaddr_in().map(|bound| bound.port());
    let ipv6_port = bound.as_sockaddr_in6().map(|bound| bound.port());
    address.set_port(ipv4_port.or(ipv6_port).unwrap_or_default());
    Ok(Reservation { claim: PortClaim::of_socket(protocol, address), socket })
}

/// Like [`reserve`], for a port that a sandbox already has.
pub(super) fn reserve_bound(bound: &BoundPort) -> Result<Reservation> {
    let mut address = bound.port.claim().socket_addr();
    if let Some(alias) = bound.gateway_alias {
        address.set_ip(alias.into());
    }
    reserve(address, bound.port.protocol, AddressCheck::Local)
}

/// Binds a socket in the calling thread's namespace. An IPv6 socket does not receive IPv4 traffic.
pub(crate) fn bind_socket(
    address: SocketAddr,
    protocol: Protocol,
    check: AddressCheck,
) -> nix::Result<OwnedFd> {
    let (kind, sock_protocol) = match protocol {
        Protocol::Tcp => (SockType::Stream, Some(SockProtocol::Tcp)),
        Protocol::Udp => (SockType::Datagram, Some(SockProtocol::Udp)),
        Protocol::Sctp => (SockType::Stream, Some(SockProtocol::Sctp)),
    };
    let family = if address.is_ipv6() { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let socket = socket(family, kind, SockFlag::SOCK_CLOEXEC, sock_protocol)?;

    if address.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
    }
    if protocol == Protocol::Tcp {
        // Allow binding while closed connections of a previous owner are lingering.
        setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    }
    setsockopt(&socket, sockopt::IpFreebind, &(check == AddressCheck::None))?;

    bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(socket)
}

impl Drop for Reservation {
    fn drop(&mut self) {
        // A child process that has not called `exec` yet keeps the socket bound for a moment. With
        // this option, it does not delay the next owner, and without it the delay is harmless.
        let _ = setsockopt(&self.socket, sockopt::ReuseAddr, &true);
    }
}
