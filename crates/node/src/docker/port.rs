//! The ports for clients from other machines: who comes in, and until when. A client proves itself by its certificate,
//! which must be on the managers' list for as long as the connection lasts.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use swarm_agent::session_state::SessionState;
use swarm_api::time::nanos_of;
use swarm_api::{ApiClient, time};
use swarm_budget::{Budgets, Caller, ConnectionLimit, Tier, origin};
use swarm_ca::{ApiTls, CaError, ClientConnection, see_off};
use swarm_docker_api::{Access, Entrance, Guest, TOO_MANY_CONNECTIONS, User};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tonic::transport::server::Connected;

use crate::server::callers;
use crate::server::clients::Accepted;

/// Clients that have yet to prove who they are: few enough that they leave places for others.
const HANDSHAKES_MAX: usize = 512;
/// As many of them may come from one address, so that it cannot keep the others out.
const HANDSHAKES_PER_ADDRESS: usize = 64;
/// Connections of clients that have. With the others, they are fewer than the server takes, so that newcomers always get to where
/// an idle connection makes room for them.
const CONNECTIONS_MAX: usize = 448;
/// As many of them may be one client's: many programs may share its certificate.
const CONNECTIONS_PER_CLIENT: usize = 128;
/// A client proves who it is within this time.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// The first byte of a connection with TLS: a record of its handshake (RFC 8446, section 5.1).
const HANDSHAKE_RECORD: u8 = 22;
/// What clients without TLS are told, which Docker's show to their users.
const PLAIN: &[u8] =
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
    calls: mpsc::Sender<Accepted>,
    budgets: Budgets,
}

impl Port {
    /// Lets clients in at `listener` that `session` tells of, and gives none of them more than `access`.
    pub fn new(
        listener: TcpListener,
        access: Access,
        tls: watch::Receiver<Option<ApiTls>>,
        session: watch::Receiver<SessionState>,
        calls: mpsc::Sender<Accepted>,
        budgets: &Budgets,
    ) -> Self {
        let handshakes =
            budgets.connection_limit("handshake", HANDSHAKES_MAX, HANDSHAKES_PER_ADDRESS);
        let connections =
            budgets.connection_limit("client", CONNECTIONS_MAX, CONNECTIONS_PER_CLIENT);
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
    async fn greet(
        &self,
        tcp: TcpStream,
        remote: SocketAddr,
    ) -> Result<Option<Guest<ClientConnection>>, CaError> {
        let refused = |why: &str| CaError::Handshake(why.to_owned());
        let mut first = [0];
        let read = tcp.peek(&mut first).await.map_err(|error| refused(&error.to_string()))?;
        if read > 0 && first[0] != HANDSHAKE_RECORD {
            answer_plainly(tcp).await;
            return Err(refused("the client speaks no TLS"));
        }
        let tls = self.tls.borrow().clone();
        let tls = tls.ok_or_else(|| refused("this node has no certificate for it yet"))?;
        let address = self.budgets.account(Caller::address(Tier::Handshake, remote.ip()));
        let handshake = address.run(async move { ClientConnection::accept(&tls, tcp).await });
        let mut connection = handshake.await.ok_or_else(|| refused("the daemon is stopping"))??;
        let client = find(&self.session.borrow(), connection.digest());
        let client = client.ok_or_else(|| refused("the client was removed"))?;
        let is_of_swarmctl = connection.is_of_swarmctl();
        if is_of_swarmctl && self.access == Access::ReadOnly {
            return Err(refused("swarmctl has no use for a read-only port"));
        }
        let Some(permit) = self.connections.acquire_share(client.digest.clone()) else {
            // Reading the request first keeps the kernel from discarding the response on close.
            if !is_of_swarmctl && connection.read(&mut [0; 4096]).await.is_ok() {
                let _ = connection.write_all(TOO_MANY_CONNECTIONS).await;
                let _ = connection.shutdown().await;
            }
            return Err(refused("the client has too many connections"));
        };
        let caller = callers::of_client(&client, self.access == Access::ReadOnly);
        let account = self.budgets.account(caller);
        tracing::debug!(client = client.name, is_of_swarmctl, "a client has connected");
        let (is_busy, until) = (permit.activity.busy(), permit.activity.evicted.clone());
        if is_of_swarmctl {
            // It ends its connection when it has no more questions.
            permit.activity.note_request();
        }
        let from = connection.connect_info().remote;
        let refusal = refusal(self.session.clone(), client.clone());
        let stream = connection.until(async move {
            // The connection keeps its permit until it ends.
            let _ = permit.activity.evicted.run_until_cancelled(refusal).await;
        });
        if is_of_swarmctl {
            // A closed channel means that the daemon is stopping.
            let _ = self.calls.send(Accepted { stream, account, evicted: until }).await;
            return Ok(None);
        }
        let user = Some(User { client, from });
        Ok(Some(Guest {
            stream,
            access: self.access,
            user,
            account: Some(account),
            is_busy,
            until,
        }))
    }
}

/// Waits until the client is removed, its certificate expires or the node leaves its cluster.
async fn refusal(mut session: watch::Receiver<SessionState>, client: ApiClient) {
    let end = client.expires_at.as_ref().map_or(0, time::to_nanos);
    let left = u64::try_from(end.saturating_sub(nanos_of(SystemTime::now()))).unwrap_or(0);
    tokio::select! {
        _ = session.wait_for(|session| find(session, &client.digest).is_none()) => {}
        () = sleep(Duration::from_nanos(left)) => {}
    }
}

async fn answer_plainly(mut tcp: TcpStream) {
    let mut request = [0; 4096];
    if tcp.read(&mut request).await.is_ok() && tcp.write_all(PLAIN).await.is_ok() {
        see_off(tcp).await;
    }
}

impl Entrance for Port {
    type Newcomer = (TcpStream, SocketAddr);
    type Stream = ClientConnection;

    async fn accept(&self) -> io::Result<Self::Newcomer> {
        self.listener.accept().await
    }

    async fn admit(&self, (tcp, remote): Self::Newcomer) -> Option<Guest<ClientConnection>> {
        let permit = self.handshakes.acquire(origin(remote.ip()))?;
        // A small answer must not wait for the next one.
        let _ = tcp.set_nodelay(true);
        let greeting = timeout(HANDSHAKE_WITHIN, self.greet(tcp, remote));
        let greeted = permit.activity.evicted.run_until_cancelled(greeting).await?;
        match greeted {
            Ok(Ok(admitted)) => return admitted,
            Ok(Err(error)) => tracing::debug!(%remote, %error, "refused a client of Docker's API"),
            Err(_) => tracing::debug!(%remote, "a client of Docker's API did not say who it is"),
        }
        None
    }
}
