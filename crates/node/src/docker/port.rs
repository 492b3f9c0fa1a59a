//! TCP ports for remote clients. A client authenticates with its certificate, which must remain on
//! the managers' allow list for the lifetime of the connection.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use swarm_agent::session_state::SessionState;
use swarm_api::time::unix_nanos;
use swarm_api::{ApiClient, time};
use swarm_budget::{Budgets, Caller, ConnectionLimit, Tier, address_key};
use swarm_ca::{ApiTls, CaError, ClientConnection, close_gracefully};
use swarm_docker_api::{Access, ClientConn, Listener, TOO_MANY_CONNECTIONS_RESPONSE, User};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use crate::host::Host;
use crate::server::callers;
use crate::server::clients::AcceptedConnection;

/// Maximum number of unauthenticated connections, limited to leave capacity for authenticated
/// clients.
const MAX_HANDSHAKES: usize = 512;
/// Maximum number of concurrent handshakes per source address, so that one address cannot block
/// other clients.
const MAX_HANDSHAKES_PER_ADDRESS: usize = 64;
/// Maximum number of authenticated connections. This plus [`MAX_HANDSHAKES`] is below the server's
/// limit, so that a new connection can always be accepted and evict an idle one.
const MAX_CONNECTIONS: usize = 448;
/// Maximum number of connections per client. Several processes may share one certificate.
const MAX_CONNECTIONS_PER_CLIENT: usize = 128;
/// Timeout for a client to authenticate.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for requests to finish after the port was closed, including the request that closed it.
const CLOSE_DELAY: Duration = Duration::from_secs(2);
/// Content type of a TLS handshake record, the first byte of a TLS connection (RFC 8446, section
/// 5.1).
const HANDSHAKE_RECORD: u8 = 22;
/// Response to plaintext clients. Docker clients display it to the user.
const PLAINTEXT_RESPONSE: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// Returns the client with this certificate digest from the latest session message.
pub fn find_client(session: &SessionState, digest: &str) -> Option<ApiClient> {
    session.find_api_client(|client| client.digest == digest).cloned()
}

/// Listening TCP port.
pub struct ClientPort {
    listener: TcpListener,
    access: Access,
    /// TLS configuration, or `None` while the node is not in a cluster.
    tls: watch::Receiver<Option<ApiTls>>,
    session: watch::Receiver<SessionState>,
    handshakes: ConnectionLimit<IpAddr>,
    /// Connections by client certificate digest.
    connections: ConnectionLimit<String>,
    /// Receives `swarmctl` connections.
    grpc_connections: mpsc::Sender<AcceptedConnection>,
    budgets: Budgets,
    closed: CancellationToken,
}

impl ClientPort {
    /// Creates a port that limits the cluster's clients to `access`, and aborts their connections
    /// after `closed` is canceled.
    pub fn new(
        host: &Host,
        listener: TcpListener,
        access: Access,
        grpc_connections: mpsc::Sender<AcceptedConnection>,
        closed: CancellationToken,
    ) -> Self {
        let budgets = &host.budgets;
        let handshakes =
            budgets.connection_limit("handshake", MAX_HANDSHAKES, MAX_HANDSHAKES_PER_ADDRESS);
        let connections =
            budgets.connection_limit("client", MAX_CONNECTIONS, MAX_CONNECTIONS_PER_CLIENT);

        Self {
            listener,
            access,
            tls: host.api_tls.subscribe(),
            session: host.session.subscribe(),
            handshakes,
            connections,
            grpc_connections,
            budgets: budgets.clone(),
            closed,
        }
    }

    /// Authenticates a connection. Returns `None` for `swarmctl` connections, which are handed to
    /// the gRPC server.
    async fn authenticate(
        &self,
        tcp: TcpStream,
        remote: SocketAddr,
    ) -> Result<Option<ClientConn<ClientConnection>>, CaError> {
        let mut first_byte = [0];
        let bytes_read =
            tcp.peek(&mut first_byte).await.map_err(|error| rejected(&error.to_string()))?;
        if bytes_read > 0 && first_byte[0] != HANDSHAKE_RECORD {
            reject_plaintext(tcp).await;
            return Err(rejected("client did not use TLS"));
        }

        let tls = self.tls.borrow().clone();
        let tls = tls.ok_or_else(|| rejected("this node has no server certificate yet"))?;
        let account = self.budgets.account(Caller::from_address(Tier::Handshake, remote.ip()));
        let handshake = account.run(async move { ClientConnection::accept(&tls, tcp).await });
        let Some(handshake) = handshake.await else {
            return Err(rejected("the daemon is stopping"));
        };
        let mut connection = handshake?;

        let client = find_client(&self.session.borrow(), connection.cert_digest());
        let client =
            client.ok_or_else(|| rejected("the client was removed, or there is no leader"))?;
        let is_swarmctl = connection.is_grpc();
        if is_swarmctl && self.access == Access::ReadOnly {
            return Err(rejected("swarmctl cannot use a read-only port"));
        }

        let Some(permit) = self.connections.acquire_fair(client.digest.clone()) else {
            // Read the request first, so that the kernel does not discard the response on close.
            if !is_swarmctl && connection.read(&mut [0; 4096]).await.is_ok() {
                let _ = connection.write_all(TOO_MANY_CONNECTIONS_RESPONSE).await;
                let _ = connection.shutdown().await;
            }
            return Err(rejected("the client has too many connections"));
        };

        let caller = callers::client_caller(&client, self.access == Access::ReadOnly);
        let account = self.budgets.account(caller);
        tracing::debug!(client = client.name, is_swarmctl, "client connected");

        let is_busy = permit.activity.busy_flag();
        let evicted = permit.activity.evicted.clone();
        if is_swarmctl {
            // Exempt the connection from idle eviction: `swarmctl` closes it after its last
            // request.
            permit.activity.mark_busy();
        }

        let remote_addr = connection.connect_info().remote_addr;
        let revoked = wait_revoked(self.session.clone(), client.clone(), self.closed.clone());
        let stream = connection.close_on(async move {
            // The permit is held until the connection closes.
            let _ = permit.activity.evicted.run_until_cancelled(revoked).await;
        });

        if is_swarmctl {
            // A closed channel means that the daemon is stopping.
            let _ =
                self.grpc_connections.send(AcceptedConnection { stream, account, evicted }).await;
            return Ok(None);
        }

        let user = Some(User { client, remote_addr });
        Ok(Some(ClientConn {
            stream,
            access: self.access,
            user,
            account: Some(account),
            is_busy,
            evicted,
        }))
    }
}

fn rejected(reason: &str) -> CaError {
    CaError::Handshake(reason.to_owned())
}

/// Waits until the client is removed, its certificate expires, the node leaves the cluster, or the
/// port has been closed.
async fn wait_revoked(
    mut session: watch::Receiver<SessionState>,
    client: ApiClient,
    closed: CancellationToken,
) {
    let expires_at = client.expires_at.as_ref().map_or(0, time::to_nanos);
    let remaining =
        u64::try_from(expires_at.saturating_sub(unix_nanos(SystemTime::now()))).unwrap_or(0);

    let has_access = |session: &SessionState| {
        find_client(session, &client.digest).is_some_and(|current| !current.expired)
    };

    // The servers end their own connections, but not those that were upgraded for `exec`.
    let drained = async {
        closed.cancelled().await;
        sleep(CLOSE_DELAY).await;
    };

    tokio::select! {
        () = drained => {}
        _ = session.wait_for(|session| !has_access(session)) => {}
        () = sleep(Duration::from_nanos(remaining)) => {}
    }
}

async fn reject_plaintext(mut tcp: TcpStream) {
    let mut request = [0; 4096];
    if tcp.read(&mut request).await.is_ok() && tcp.write_all(PLAINTEXT_RESPONSE).await.is_ok() {
        close_gracefully(tcp).await;
    }
}

impl Listener for ClientPort {
    type Incoming = (TcpStream, SocketAddr);
    type Stream = ClientConnection;

    async fn accept(&self) -> io::Result<Self::Incoming> {
        self.listener.accept().await
    }

    async fn admit(&self, (tcp, remote): Self::Incoming) -> Option<ClientConn<ClientConnection>> {
        let permit = self.handshakes.acquire(address_key(remote.ip()))?;
        // Disable Nagle's algorithm so that small responses are not delayed.
        let _ = tcp.set_nodelay(true);

        let handshake = timeout(HANDSHAKE_TIMEOUT, self.authenticate(tcp, remote));
        let result = permit.activity.evicted.run_until_cancelled(handshake).await?;
        match result {
            Ok(Ok(admitted)) => return admitted,
            Ok(Err(error)) => tracing::debug!(%remote, %error, "rejected Docker API client"),
            Err(_) => tracing::debug!(%remote, "Docker API client handshake timed out"),
        }
        None
    }
}
