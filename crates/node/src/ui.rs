//! Serves the web UI to remote browsers. Users are the API clients on the managers' allow list, and
//! their requests take the same path as `swarmctl` requests.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use swarm_agent::session_state::SessionState;
use swarm_api::{ApiClient, time};
use swarm_budget::{Budgets, Tier, address_key};
use swarm_ca::{ApiTls, Caller, ClientInfo, verify_signature};
use swarm_client::Client;
use swarm_gitops::Webhooks;
use swarm_web_ui::{
    AuthenticationError, Authenticator, BusyFlag, Deployer, Proof, Server, ServerConfig, User,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tower::ServiceExt;

use crate::host::Host;
use crate::server::clients::ClientService;
use crate::server::router::Router;

/// Maximum number of open connections. Each open page uses one or two.
const MAX_CONNECTIONS: usize = 1024;
/// Maximum number of connections from one address, which may be shared by an entire site. Prevents
/// one address from starving other clients.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 256;
/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying a failed `accept`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves the web UI and `webhooks` until `closed` is canceled, which also ends all sessions. RPCs
/// are sent to `router`.
pub async fn serve_port(
    host: &Host,
    router: Router,
    webhooks: Webhooks,
    listener: TcpListener,
    closed: CancellationToken,
) {
    let server = new_server(host, router, closed.clone());
    let tls = host.api_tls.subscribe();
    let budgets = host.budgets.clone();

    let accept_loop = accept_connections(listener, tls, server, webhooks, budgets, closed.clone());
    closed.run_until_cancelled(accept_loop).await;
}

fn new_server(host: &Host, router: Router, closed: CancellationToken) -> Server {
    let local_service = router.clone().map_request(|mut request: Request<Body>| {
        request.extensions_mut().insert(Caller::Local);
        request
    });
    let local_client = Client::in_process(local_service);

    let service = Mutex::new(ClientService { router, session: host.session.subscribe() });
    let authenticator = ClientAuthenticator {
        service,
        session: host.session.subscribe(),
        tls: host.api_tls.subscribe(),
        closed,
    };

    // The server spawns its page rendering tasks on the current runtime, so enter the runtime for
    // browsers.
    let _runtime_guard = host.budgets.runtime(Tier::Browser.pool()).enter();
    Server::new(ServerConfig {
        connection: local_client.into(),
        allowed_hosts: Vec::new(),
        deployer: Deployer::new(host.stack_helper.converter().clone()),
        authenticator: Some(Arc::new(authenticator)),
    })
}

/// Accepts browser connections once the managers have issued a certificate.
async fn accept_connections(
    listener: TcpListener,
    tls: watch::Receiver<Option<ApiTls>>,
    server: Server,
    webhooks: Webhooks,
    budgets: Budgets,
    closed: CancellationToken,
) {
    let limit =
        budgets.connection_limit("anonymous-http", MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS);

    loop {
        let (tcp, remote) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept web UI connection");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };

        let tls = tls.borrow().clone();
        let Some(permit) = limit.acquire(address_key(remote.ip())) else { continue };
        let Some(tls) = tls else { continue };

        let server = server.clone();
        let evicted = permit.activity.evicted.clone();
        let account =
            budgets.account(swarm_budget::Caller::from_address(Tier::AnonymousHttp, remote.ip()));
        let hooks = webhooks.routes(address_key(remote.ip()));

        let connection = account.run(async move {
            if let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, handshake(&tls, tcp)).await {
                // A connection is not evicted while a logged-in user has a request on it, including
                // an event stream.
                let busy = BusyFlag(permit.activity.busy_flag());
                server.serve_with_routes(stream, Some(remote), busy, hooks).await;
            }
            drop(permit);
        });
        let connection = evicted.run_until_cancelled_owned(connection);
        tokio::spawn(closed.clone().run_until_cancelled_owned(connection));
    }
}

async fn handshake(tls: &ApiTls, tcp: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    // Disable Nagle's algorithm to keep terminal input responsive.
    tcp.set_nodelay(true)?;
    tls.accept_browser(tcp).await
}

/// Authenticates users against the managers' client allow list.
struct ClientAuthenticator {
    /// The gRPC services are not `Sync`; the lock is held only to clone them.
    service: Mutex<ClientService>,
    session: watch::Receiver<SessionState>,
    tls: watch::Receiver<Option<ApiTls>>,
    /// Canceled when the port is closed. Terminals outlive their HTTP connections.
    closed: CancellationToken,
}

impl Authenticator for ClientAuthenticator {
    fn is_server_name(&self, name: &str) -> bool {
        self.tls.borrow().as_ref().is_some_and(|tls| tls.is_valid_for(name))
    }

    fn authenticate(
        &self,
        proof: &Proof,
        remote_addr: Option<SocketAddr>,
    ) -> Result<User, AuthenticationError> {
        let message = proof.message.as_bytes();
        let digest = verify_signature(&proof.certificate, message, &proof.signature);
        let digest = digest.map_err(|error| AuthenticationError::InvalidProof(error.into()))?;

        let session = self.session.clone();
        let client = find_client(&session.borrow(), &digest);
        let client = client.ok_or(AuthenticationError::UnknownClient)?;

        let info = ClientInfo { cert_digest: digest.clone(), remote_addr };
        let service = self.service.lock().clone().map_request(move |mut request: Request<Body>| {
            request.extensions_mut().insert(info.clone());
            request
        });

        let connection = Client::in_process(service).into();
        let closed = self.closed.clone();
        let is_revoked =
            move || closed.is_cancelled() || find_client(&session.borrow(), &digest).is_none();
        Ok(User::for_client(client, connection).with_revocation(is_revoked))
    }
}

/// Returns the client with this certificate digest, unless it was removed or has expired.
fn find_client(session: &SessionState, digest: &str) -> Option<ApiClient> {
    let client = session.find_api_client(|client| client.digest == digest)?;
    let expires_at = client.expires_at.as_ref().map_or(0, time::to_nanos);
    let has_expired = client.expired || time::unix_nanos(SystemTime::now()) >= expires_at;
    if has_expired { None } else { Some(client.clone()) }
}
