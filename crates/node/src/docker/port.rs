//! The ports for clients from other machines: who comes in, and until when. A client proves itself by its certificate,
//! which must be on the managers' list for as long as the connection lasts.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use swarm_agent::session_state::SessionState;
use swarm_api::time::unix_nanos;
use swarm_api::{ApiClient, time};
use swarm_budget::{Budgets, Caller, ConnectionLimit, Tier, origin};
use swarm_ca::{ApiTls, CaError, ClientConnection, close_gracefully};
use swarm_docker_api::{Access, ClientConn, Listener, TOO_MANY_CONNECTIONS, User};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tonic::transport::server::Connected;

use crate::server::callers;
use crate::server::clients::AcceptedConnection;

/// Clients that have yet to prove who they are: few enough that they leave places for others.
const MAX_HANDSHAKES: usize = 512;
/// As many of them may come from one address, so that it cannot keep the others out.
const HANDSHAKES_PER_ADDRESS: usize = 64;
/// Connections of clients that have. With the others, they are fewer than the server takes, so that newcomers always get to where
/// an idle connection makes room for them.
const MAX_CONNECTIONS: usize = 448;
/// As many of them may be one client's: many programs may share its certificate.
const CONNECTIONS_PER_CLIENT: usize = 128;
/// A client proves who it is within this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of a connection with TLS: a record of its handshake (RFC 8446, section 5.1).
const HANDSHAKE_RECORD: u8 = 22;
/// What clients without TLS are told, which Docker's show to their users.
const PLAINTEXT_RESPONSE: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// The client whose certificate has this digest, by the managers' last word.
pub fn find(session: &SessionState, digest: &str) -> Option<ApiClient> {
    session.client(|client| client.digest == digest).cloned()
}

/// A port that is open.
pub struct Port {
    listener: TcpListener,
    access: Access,
    /// None while the node is in no cluster.
    tls: watch::Receiver<Option<ApiTls>>,
    session: watch::Receiver<SessionState>,
    handshakes: ConnectionLimit<IpAddr>,
    /// By the digests of clients' certificates.
    connections: ConnectionLimit<String>,
    /// Takes those of `swarmctl`.
    calls: mpsc::Sender<AcceptedConnection>,
    budgets: Budgets,
}

impl Port {
    /// Lets clients in at `listener` that `session` tells of, and gives none of them more than `access`.
    pub fn new(
        listener: TcpListener,
        access: Access,
        tls: watch::Receiver<Option<ApiTls>>,
        session: watch::Receiver<SessionState>,
        calls: mpsc::Sender<AcceptedConnection>,
        budgets: &Budgets,
    ) -> Self {
        let handshakes =
            budgets.connection_limit("handshake", MAX_HANDSHAKES, HANDSHAKES_PER_ADDRESS);
        let connections =
            budgets.connection_limit("client", MAX_CONNECTIONS, CONNECTIONS_PER_CLIENT);
        Self {
            listener,
            access,
            tls,
            session,
            handshakes,
            connections,
            calls,
            budgets: budgets.clone(),
        }
    }

    /// Finds out who has connected. `None` if it is `swarmctl`, which is answered elsewhere.
    async fn authenticate(
        &self,
        tcp: TcpStream,
        remote: SocketAddr,
    ) -> Result<Option<ClientConn<ClientConnection>>, CaError> {
        let rejected = |reason: &str| CaError::Handshake(reason.to_owned());
        let mut first = [0];
        let read = tcp.peek(&mut first).await.map_err(|error| rejected(&error.to_string()))?;
        if read > 0 && first[0] != HANDSHAKE_RECORD {
            reject_plaintext(tcp).await;
            return Err(rejected("the client speaks no TLS"));
        }
        let tls = self.tls.borrow().clone();
        let tls = tls.ok_or_else(|| rejected("this node has no certificate for it yet"))?;
        let address = self.budgets.account(Caller::address(Tier::Handshake, remote.ip()));
        let handshake = address.run(async move { ClientConnection::accept(&tls, tcp).await });
        let mut connection =
            handshake.await.ok_or_else(|| rejected("the daemon is stopping"))??;
        let client = find(&self.session.borrow(), connection.digest());
        let client = client.ok_or_else(|| rejected("the client was removed"))?;
        let is_swarmctl = connection.is_grpc();
        if is_swarmctl && self.access == Access::ReadOnly {
            return Err(rejected("swarmctl has no use for a read-only port"));
        }
        let Some(permit) = self.connections.acquire_share(client.digest.clone()) else {
            // Reading the request first keeps the kernel from discarding the response on close.
            if !is_swarmctl && connection.read(&mut [0; 4096]).await.is_ok() {
                let _ = connection.write_all(TOO_MANY_CONNECTIONS).await;
                let _ = connection.shutdown().await;
            }
            return Err(rejected("the client has too many connections"));
        };
        let caller = callers::client_caller(&client, self.access == Access::ReadOnly);
        let account = self.budgets.account(caller);
        tracing::debug!(client = client.name, is_swarmctl, "a client has connected");
        let (is_busy, evicted) = (permit.activity.busy(), permit.activity.evicted.clone());
        if is_swarmctl {
            // It ends its connection when it has no more questions.
            permit.activity.mark_busy();
        }
        let remote_addr = connection.connect_info().remote;
        let revoked = wait_revoked(self.session.clone(), client.clone());
        let stream = connection.close_on(async move {
            // The connection keeps its permit until it ends.
            let _ = permit.activity.evicted.run_until_cancelled(revoked).await;
        });
        if is_swarmctl {
            // A closed channel means that the daemon is stopping.
            let _ = self.calls.send(AcceptedConnection { stream, account, evicted }).await;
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

/// Waits until the client is removed, its certificate expires or the node leaves its cluster.
async fn wait_revoked(mut session: watch::Receiver<SessionState>, client: ApiClient) {
    let expires_at = client.expires_at.as_ref().map_or(0, time::to_nanos);
    let remaining =
        u64::try_from(expires_at.saturating_sub(unix_nanos(SystemTime::now()))).unwrap_or(0);
    tokio::select! {
        _ = session.wait_for(|session| find(session, &client.digest).is_none()) => {}
        () = sleep(Duration::from_nanos(remaining)) => {}
    }
}

async fn reject_plaintext(mut tcp: TcpStream) {
    let mut request = [0; 4096];
    if tcp.read(&mut request).await.is_ok() && tcp.write_all(PLAINTEXT_RESPONSE).await.is_ok() {
        close_gracefully(tcp).await;
    }
}

impl Listener for Port {
    type Incoming = (TcpStream, SocketAddr);
    type Stream = ClientConnection;

    async fn accept(&self) -> io::Result<Self::Incoming> {
        self.listener.accept().await
    }

    async fn admit(&self, (tcp, remote): Self::Incoming) -> Option<ClientConn<ClientConnection>> {
        let permit = self.handshakes.acquire(origin(remote.ip()))?;
        // A small answer must not wait for the next one.
        let _ = tcp.set_nodelay(true);
        let handshake = timeout(HANDSHAKE_TIMEOUT, self.authenticate(tcp, remote));
        let result = permit.activity.evicted.run_until_cancelled(handshake).await?;
        match result {
            Ok(Ok(admitted)) => return admitted,
            Ok(Err(error)) => tracing::debug!(%remote, %error, "refused a client of Docker's API"),
            Err(_) => tracing::debug!(%remote, "a client of Docker's API did not say who it is"),
        }
        None
    }
}
