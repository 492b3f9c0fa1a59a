//! Binds the cluster port and the ports of the remote access setting.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};

use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpListener, TcpSocket};

const BACKLOG: u32 = 1024;

/// Listens on `address`. Either wildcard address stands for both IP versions, as in Docker.
///
/// With `may_be_missing`, an address that the host does not have is accepted, and works as soon as
/// the host has it again.
pub fn listen(address: SocketAddr, may_be_missing: bool) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return bind(address, may_be_missing);
    }

    match bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port())), false) {
        Err(error) if error.raw_os_error() == Some(Errno::EAFNOSUPPORT as i32) => {
            bind(address, false)
        }
        result => result,
    }
}

fn bind(address: SocketAddr, may_be_missing: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    if address.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
    }
    // The option also applies to IPv6 sockets.
    setsockopt(&socket, sockopt::IpFreebind, &may_be_missing)?;

    socket.bind(address)?;
    socket.listen(BACKLOG)
}
