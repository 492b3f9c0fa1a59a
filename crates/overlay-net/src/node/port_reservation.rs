//! Reserves published host ports by binding sockets that never listen. Conflicting binds by other
//! containers or host processes then fail, and the kernel can assign ephemeral ports.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, SockaddrIn, bind, getsockname, setsockopt,
    socket, sockopt,
};

use crate::error::{Context, Result};
use crate::table::Protocol;

/// A host port reservation, released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    /// Port number. Assigned by the kernel if port 0 was requested.
    pub port: u16,
    _socket: OwnedFd,
}

/// Reserves a port in the calling thread's namespace. Fails with `EADDRINUSE` if the port is in
/// use.
pub(crate) fn reserve(
    address: Option<Ipv4Addr>,
    protocol: Protocol,
    port: u16,
) -> Result<Reservation> {
    let addr = SocketAddrV4::new(address.unwrap_or(Ipv4Addr::UNSPECIFIED), port);
    bind_socket(addr, protocol).context(|| format!("bind host port {addr}/{protocol}"))
}

fn bind_socket(addr: SocketAddrV4, protocol: Protocol) -> nix::Result<Reservation> {
    let (kind, sock_protocol) = match protocol {
        Protocol::Tcp => (SockType::Stream, Some(SockProtocol::Tcp)),
        Protocol::Udp => (SockType::Datagram, Some(SockProtocol::Udp)),
        Protocol::Sctp => (SockType::Stream, Some(SockProtocol::Sctp)),
    };
    let socket = socket(AddressFamily::Inet, kind, SockFlag::SOCK_CLOEXEC, sock_protocol)?;
    if protocol == Protocol::Tcp {
        // Allow binding while closed connections of a previous owner are lingering.
        setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    }

    bind(socket.as_raw_fd(), &SockaddrIn::from(addr))?;
    let port = getsockname::<SockaddrIn>(socket.as_raw_fd())?.port();
    Ok(Reservation { port, _socket: socket })
}
