//! Docker API socket on this node. A container is limited to its service's access level regardless
//! of the path used to connect, and cannot exhaust the connections of other callers.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use swarm_api::DockerSocket;
use swarm_budget::{Budgets, ConnectionLimit, Permit, Tier};
use swarm_docker_api::{
    Access, ClientConn, Listener, TOO_MANY_CONNECTIONS_RESPONSE, UnixSocketListener,
};
use swarm_engine::Engine;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::UnixStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::server::peer;

/// Maximum number of concurrent connections. This plus [`RESERVED_CONNECTIONS`] is below the
/// server's limit, so that a new connection can always be accepted and evict an idle one.
const MAX_CONNECTIONS: usize = 2048;
/// Maximum number of connections per container, or for the host. Large enough for tools that hold
/// many streaming connections.
const MAX_CONNECTIONS_PER_PEER: usize = 1024;
/// Number of connections allowed above a read-only caller's request limit, so that its requests are
/// rejected before its connections are.
const EXTRA_CONNECTIONS: usize = 32;
/// Maximum number of concurrent lookups of a peer's container. Each uses a blocking thread.
const MAX_PEER_LOOKUPS: usize = 4;
/// Connections reserved for the host's root user when the limit is reached. A new connection evicts
/// the oldest if necessary, because commands are short-lived and streaming clients can reconnect.
const RESERVED_CONNECTIONS: usize = 64;
/// Timeout for a denied client to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Response to containers that are not allowed to use the API.
const FORBIDDEN_RESPONSE: &[u8] =
    b"HTTP/1.0 403 Forbidden\r\nContent-Type: application/json\r\n\r\n\
{\"message\":\"this service is not allowed to use the Docker API: see --docker-socket\"}\n";

/// Socket that accepts clients from the host and from containers.
pub struct HostSocket {
    socket: UnixSocketListener,
    engine: Engine,
    /// Connections by container ID. Host processes use an empty ID.
    connections: ConnectionLimit<String>,
    root_connections: ConnectionLimit<String>,
    peer_lookups: Semaphore,
    budgets: Budgets,
}

impl HostSocket {
    /// Wraps `socket` with connection limits. `engine` identifies the container of each peer.
    pub fn new(socket: UnixSocketListener, engine: Engine, budgets: &Budgets) -> Self {
        let connections =
            budgets.connection_limit("socket", MAX_CONNECTIONS, MAX_CONNECTIONS_PER_PEER);
        let root_connections =
            budgets.connection_limit("socket", RESERVED_CONNECTIONS, RESERVED_CONNECTIONS);
        let peer_lookups = Semaphore::new(MAX_PEER_LOOKUPS);

        Self {
            socket,
            engine,
            connections,
            root_connections,
            peer_lookups,
            budgets: budgets.clone(),
        }
    }
}

impl Listener for HostSocket {
    type Incoming = UnixStream;
    type Stream = HostConnection;

    async fn accept(&self) -> io::Result<UnixStream> {
        self.socket.accept().await
    }

    async fn admit(&self, mut incoming: UnixStream) -> Option<ClientConn<HostConnection>> {
        let lookup = self.peer_lookups.acquire().await;
        let peer = peer::identify(&self.engine, &incoming).await;
        drop(lookup);

        let access = match peer.access {
            DockerSocket::Full | DockerSocket::Default => self.socket.access,
            DockerSocket::ReadOnly | DockerSocket::Off => Access::ReadOnly,
        };
        let (tier, max_connections) = match access {
            Access::Full => (Tier::Admin, MAX_CONNECTIONS_PER_PEER),
            Access::ReadOnly => {
                (Tier::ReadOnly, Tier::ReadOnly.limits().requests + EXTRA_CONNECTIONS)
            }
        };

        let is_root = peer.container.is_none()
            && access == Access::Full
            && incoming.peer_cred().is_ok_and(|cred| cred.uid() == 0);
        let key = peer.container.clone().unwrap_or_default();
        let mut permit = self.connections.acquire_up_to(key, max_connections);
        if permit.is_none() && is_root {
            permit = Some(self.root_connections.force_acquire(String::new()));
        }
        let Some(permit) = permit else {
            // Respond without waiting for the request, because no permit is held. The response fits
            // in the socket buffer.
            let _ = incoming.write_all(TOO_MANY_CONNECTIONS_RESPONSE).await;
            return None;
        };

        if peer.access == DockerSocket::Off {
            permit.activity.evicted.run_until_cancelled(send_forbidden(incoming)).await;
            return None;
        }

        let account = Some(self.budgets.account(peer.caller(tier)));
        let is_busy = permit.activity.busy_flag();
        let evicted = permit.activity.evicted.clone();
        let stream = HostConnection {
            stream: incoming,
            evicted: Box::pin(evicted.clone().cancelled_owned()),
            permit,
            has_responded: false,
        };
        Some(ClientConn { stream, access, user: None, account, is_busy, evicted })
    }

    fn dup_socket(connection: &HostConnection) -> Option<UnixStream> {
        UnixSocketListener::dup_socket(&connection.stream)
    }
}

/// Responds to the first request with 403. Most clients would ignore a response sent before their
/// request.
async fn send_forbidden(mut client: UnixStream) {
    let mut request = [0; 4096];
    if let Ok(Ok(_)) = timeout(REQUEST_TIMEOUT, client.read(&mut request)).await {
        // An error means that the client has disconnected.
        let _ = client.write_all(FORBIDDEN_RESPONSE).await;
    }
}

/// Connection that closes when its permit is evicted.
pub struct HostConnection {
    stream: UnixStream,
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    permit: Permit<String>,
    has_responded: bool,
}

impl Drop for HostConnection {
    /// Sends 429 to a client that is evicted before its first response.
    fn drop(&mut self) {
        if self.permit.activity.evicted.is_cancelled() && !self.has_responded {
            // The socket is non-blocking and its buffer is empty. An error means that the client
            // has disconnected.
            let _ = nix::unistd::write(&self.stream, TOO_MANY_CONNECTIONS_RESPONSE);
        }
    }
}

impl AsyncRead for HostConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // The server always has a pending read, so eviction is enforced here.
        if self.evicted.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for HostConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_responded = true;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
