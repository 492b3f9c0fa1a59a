//! Reserves published ports of the host by bound sockets that never listen. Another container or a process of the host that wants
//! the same port gets an error, and the kernel can choose free ports.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, SockaddrIn, bind, getsockname, setsockopt,
    socket, sockopt,
};

use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;
use crate::table::Protocol;

/// A reserved port of the host; dropping it frees the port.
#[derive(Debug)]
pub(crate) struct Reservation {
    /// The port number, which the kernel has chosen when 0 was requested.
    pub port: u16,
    _socket: OwnedFd,
}

/// Reserves a port in the host's namespace. Fails with `EADDRINUSE` when it is taken.
pub(crate) async fn reserve(
    host: &NetNs,
    address: Option<Ipv4Addr>,
    protocol: Protocol,
    port: u16,
) -> Result<Reservation> {
    let addr = SocketAddrV4::new(address.unwrap_or(Ipv4Addr::UNSPECIFIED), port);
    let result = host.run(move || bind_here(addr, protocol)).await?;
    result.context(|| format!("reserve port {port}/{protocol}"))
}

fn bind_here(addr: SocketAddrV4, protocol: Protocol) -> nix::Result<Reservation> {
    let (kind, sock_protocol) = match protocol {
        Protocol::Tcp => (SockType::Stream, Some(SockProtocol::Tcp)),
        Protocol::Udp => (SockType::Datagram, Some(SockProtocol::Udp)),
        Protocol::Sctp => (SockType::Stream, Some(SockProtocol::Sctp)),
    };
    let socket = socket(AddressFamily::Inet, kind, SockFlag::SOCK_CLOEXEC, sock_protocol)?;
    if protocol == Protocol::Tcp {
        // Connections that an earlier holder has closed do not keep the port.
        setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    }
    bind(socket.as_raw_fd(), &SockaddrIn::from(addr))?;
    let port = getsockname::<SockaddrIn>(socket.as_raw_fd())?.port();
    Ok(Reservation { port, _socket: socket })
}
