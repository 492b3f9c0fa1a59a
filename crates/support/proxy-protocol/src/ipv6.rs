//! Relays the IPv6 clients of a published port to its IPv4 address, so that the application need
//! not listen on IPv6. Unlike the PROXY protocol relay, it runs in the host's namespace.

mod udp;

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;

use nix::sys::socket::{setsockopt, sockopt::KeepAlive};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::slots::{Slot, Slots};
use crate::{RETRY_DELAY, copy_bidirectional};

/// Number of bits in the interface identifier of an IPv6 address.
const INTERFACE_ID_BITS: u32 = 64;

/// Configuration of the relay for one published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ipv6Relay {
    /// Address and port that clients connect to.
    pub published: SocketAddr,
    pub is_udp: bool,
    /// Address and port at which the host reaches the containers.
    pub target: SocketAddrV4,
}

/// Relays the clients of `socket` until `stop` is canceled, then waits for open TCP connections to
/// close. Dropping the future aborts them.
pub async fn serve_ipv6_relay(
    socket: OwnedFd,
    relay: Ipv6Relay,
    stop: CancellationToken,
) -> io::Result<()> {
    if relay.is_udp {
        stop.run_until_cancelled(udp::serve(socket.into(), relay.target)).await.unwrap_or(Ok(()))
    } else {
        serve_tcp(socket.into(), relay.target, stop).await
    }
}

async fn serve_tcp(
    listener: std::net::TcpListener,
    target: SocketAddrV4,
    stop: CancellationToken,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let slots = Slots::new();
    let mut connections = JoinSet::new();

    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        while connections.try_join_next().is_some() {}

        let (client, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept connection on published port");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        };
        match slots.acquire(client_network(peer.ip())) {
            Some(slot) => drop(connections.spawn(serve_connection(client, target, slot))),
            None => drop(client.set_zero_linger()),
        }
    }

    while connections.join_next().await.is_some() {}
    Ok(())
}

/// Relays a connection until it is closed or evicted. A failure resets both sides.
async fn serve_connection(client: TcpStream, target: SocketAddrV4, slot: Slot) {
    let result = slot.abort.run_until_cancelled(relay_connection(&client, target, &slot)).await;
    if !matches!(result, Some(Ok(()))) {
        let _ = client.set_zero_linger();
    }
}

async fn relay_connection(client: &TcpStream, target: SocketAddrV4, slot: &Slot) -> io::Result<()> {
    let backend = TcpStream::connect(target).await?;
    setsockopt(client, KeepAlive, &true)?;
    client.set_nodelay(true)?;
    backend.set_nodelay(true)?;

    let no_header = [];
    let result = copy_bidirectional(client, &backend, slot, &no_header).await;
    if result.is_err() {
        let _ = backend.set_zero_linger();
    }
    result
}

/// Returns the /64 network of an address, because a client can use any address in it.
fn client_network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) => {
            Ipv6Addr::from_bits(address.to_bits() >> INTERFACE_ID_BITS << INTERFACE_ID_BITS).into()
        }
        ipv4 => ipv4,
    }
}
