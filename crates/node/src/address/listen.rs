//! Binds the cluster port and the ports of the remote access setting.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};

use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpListener, TcpSocket};

const BACKLOG: u32 = 1024;

/// The treatment of an address that the host does not have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MissingAddress {
    /// The listener works as soon as the host has the address again.
    Accept,
    Reject,
}

/// Listens on `address`. Either wildcard address stands for both IP versions, as in Docker.
pub fn listen(address: SocketAddr, missing: MissingAddress) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return bind(address, missing);
    }

    match bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port())), MissingAddress::Reject) {
        Err(error) if error.raw_os_error() == Some(Errno::EAFNOSUPPORT as i32) => {
            bind(address, MissingAddress::Reject)
        }
        result => result,
    }
}

fn bind(address: SocketAddr, missing: MissingAddress) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    if address.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
    }
    // The option also applies to IPv6 sockets.
    setsockopt(&socket, sockopt::IpFreebind, &(missing == MissingAddress::Accept))?;

    socket.bind(address)?;
    socket.listen(BACKLOG)
}
