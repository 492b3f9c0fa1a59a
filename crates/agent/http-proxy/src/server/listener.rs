//! The accept loop, which applies the connection limits and assigns each connection to a worker.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt;
use swarm_budget::address_key;
use swarm_throttle::Backoff;
use tokio::net::{TcpListener, TcpStream};

use super::connection;
use super::context::ServerContext;
use crate::client::{ClientInfo, Scheme};

/// Delays after an error that the next attempt would repeat, such as the lack of file descriptors.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), MAX_BACKOFF);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Idle time after which TCP probes whether a client still exists. Tunnels and streams can be idle
/// for a long time.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Sets the options that accepted sockets inherit.
pub fn configure(listener: &std::net::TcpListener) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    sockopt::set_tcp_nodelay(listener, true)?;
    sockopt::set_socket_keepalive(listener, true)?;
    sockopt::set_tcp_keepidle(listener, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(listener, KEEPALIVE_INTERVAL)?;
    Ok(())
}

/// Accepts connections until the future is dropped.
pub async fn accept(server: Arc<ServerContext>, listener: TcpListener, scheme: Scheme) {
    let mut backoff = BACKOFF.delays();
    loop {
        match listener.accept().await {
            Ok((stream, address)) => {
                backoff.reset();
                admit(&server, stream, address, scheme);
            }
            Err(error) if affects_one_connection(&error) => {}
            Err(error) => {
                let delay = backoff.next_delay();
                if delay == MAX_BACKOFF {
                    tracing::warn!(%error, "failed to accept a connection");
                }
                tokio::time::sleep(delay).await;
            }
        }
    }
}

fn affects_one_connection(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::CONNABORTED | Errno::CONNRESET | Errno::PROTO | Errno::HOSTUNREACH)
    )
}

fn admit(server: &Arc<ServerContext>, stream: TcpStream, address: SocketAddr, scheme: Scheme) {
    let peer = ClientInfo { address: address.ip().to_canonical(), scheme };
    let is_trusted = server.handler.snapshot().trusted_proxies.contains(peer.address);
    let permit = if is_trusted {
        server.connections.acquire_up_to(peer.address, server.limits.connections)
    } else {
        server.connections.acquire_unauthenticated(address_key(peer.address))
    };

    let worker = server.workers.iter().min_by_key(|(_, connections)| connections.len());
    let (Some(permit), Some((runtime, connections))) = (permit, worker) else {
        tracing::debug!(client = %peer.address, "connection limit reached");
        return;
    };

    // The worker registers the socket with its runtime.
    let Ok(stream) = stream.into_std() else { return };
    let connection = connection::run(server.clone(), stream, peer, is_trusted, permit);
    connections.spawn_on(connection, runtime);
}
