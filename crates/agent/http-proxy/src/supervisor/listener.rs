//! Opens the proxy's listening sockets in the host's network namespace.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, listen, socket_with, sockopt};

/// Length of the accept queue, which holds the connections while the proxy restarts. Limited by
/// `net.core.somaxconn`.
const BACKLOG: i32 = 65_535;

/// Listens on all IPv4 and IPv6 addresses, or only on IPv4 if the kernel has no IPv6.
pub(super) fn open(port: u16) -> io::Result<TcpListener> {
    match open_on((Ipv6Addr::UNSPECIFIED, port).into()) {
        Err(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL) => {
            Ok(open_on((Ipv4Addr::UNSPECIFIED, port).into())?)
        }
        result => Ok(result?),
    }
}

fn open_on(address: SocketAddr) -> Result<TcpListener, Errno> {
    let family = if address.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(family, SocketType::STREAM, flags, None)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    sockopt::set_socket_reuseaddr(&socket, true)?;

    bind(&socket, &address)?;
    listen(&socket, BACKLOG)?;
    Ok(socket.into())
}

/// Returns the port of a listener.
pub(super) fn port(listener: &TcpListener) -> Option<u16> {
    listener.local_addr().ok().map(|address| address.port())
}
