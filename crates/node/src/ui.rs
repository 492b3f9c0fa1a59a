//! The cluster's web page for browsers on other machines. Its users are the clients that the managers have on their list, and
//! whatever they ask there goes the way of `swarmctl`'s calls.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use parking_lot::Mutex;
use swarm_agent::session_state::SessionState;
use swarm_api::{ApiClient, time};
use swarm_budget::{Budgets, Tier, origin};
use swarm_ca::{ApiTls, Caller, ClientInfo, verify_signature};
use swarm_client::Client;
use swarm_web_ui::{Authenticator, Busy, Connection, Proof, Server, ServerConfig, User};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tower::ServiceExt;

use crate::docker::certificate::CertificateRenewer;
use crate::host::Host;
use crate::server::clients::ClientService;
use crate::server::router::Router;

/// Open connections: each page that is looked at has one or two.
const MAX_CONNECTIONS: usize = 1024;
/// As many of them may come from one address, so that it cannot keep the others out. A whole site may be behind it.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 256;
/// A browser has connected within this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// After a connection that could not be taken.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves the page where the command line says so, until the host is cancelled. Calls go to `router`.
pub async fn serve(host: &Host, router: Router) -> Result<()> {
    let Some(port) = &host.args.ui_addr else { return Ok(()) };
    let listener = TcpListener::bind(port.address).await;
    let listener = listener.with_context(|| format!("--ui-addr {}", port.address))?;
    let tls = watch::Sender::new(None);
    let tls_rx = tls.subscribe();
    let (names, session) = (port.names.clone(), host.session.subscribe());
    let keeper = CertificateRenewer { names, session, tls };
    let local = router.clone().map_request(|mut request: Request<Body>| {
        request.extensions_mut().insert(Caller::Local);
        request
    });
    let local = Client::in_process(local);
    let service = Mutex::new(ClientService { router, session: host.session.subscribe() });
    let authenticator =
        ClientAuthenticator { service, session: host.session.subscribe(), tls: tls_rx.clone() };
    // The site spawns the tasks that render pages on the runtime that is current.
    let entered = host.budgets.runtime(Tier::Browser.pool()).enter();
    let site = Server::new(ServerConfig {
        connection: Connection::new(Arc::new(move || local.clone())),
        hosts: Vec::new(),
        deploy: None,
        authenticator: Some(Arc::new(authenticator)),
    });
    drop(entered);
    let accept_loop = accept(listener, tls_rx, site, host.budgets.clone());
    let serving = async { tokio::join!(keeper.run(), accept_loop) };
    let cancel = host.cancel.clone();
    tokio::spawn(async move { cancel.run_until_cancelled(serving).await });
    Ok(())
}

/// Lets browsers in as soon as the managers have issued a certificate.
async fn accept(
    listener: TcpListener,
    tls: watch::Receiver<Option<ApiTls>>,
    site: Server,
    budgets: Budgets,
) {
    let limit = budgets.connection_limit("visitor", MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS);
    loop {
        let (tcp, remote) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "could not accept the connection of a browser");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let (Some(tls), Some(permit)) = (tls.borrow().clone(), limit.acquire(origin(remote.ip())))
        else {
            continue;
        };
        let (site, evicted) = (site.clone(), permit.activity.evicted.clone());
        let account = budgets.account(swarm_budget::Caller::address(Tier::Visitor, remote.ip()));
        let connection = account.run(async move {
            if let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, handshake(&tls, tcp)).await {
                // A connection is not evicted while a logged-in user has a request on it, including an event stream.
                let busy = Busy(permit.activity.busy());
                site.serve_connection(stream, Some(remote), busy).await;
            }
            drop(permit);
        });
        tokio::spawn(evicted.run_until_cancelled_owned(connection));
    }
}

async fn handshake(tls: &ApiTls, tcp: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    // What is typed in a terminal must not wait.
    tcp.set_nodelay(true)?;
    tls.accept_browser(tcp).await
}

/// The clients on the managers' list.
struct ClientAuthenticator {
    /// The lock is there because services of gRPC are not `Sync`; it is held only to clone them.
    service: Mutex<ClientService>,
    session: watch::Receiver<SessionState>,
    tls: watch::Receiver<Option<ApiTls>>,
}

impl Authenticator for ClientAuthenticator {
    fn is_server_name(&self, name: &str) -> bool {
        self.tls.borrow().as_ref().is_some_and(|tls| tls.is_valid_for(name))
    }

    fn authenticate(&self, proof: &Proof, remote: Option<SocketAddr>) -> Result<User, String> {
        let message = proof.message.as_bytes();
        let digest = verify_signature(&proof.certificate, message, &proof.signature);
        let digest = digest.map_err(|error| error.to_string())?;
        let session = self.session.clone();
        let client = find_client(&session.borrow(), &digest);
        let client = client.ok_or("the cluster has removed this client, or it has expired")?;
        let info = ClientInfo { digest: digest.clone(), remote };
        let service = self.service.lock().clone().map_request(move |mut request: Request<Body>| {
            request.extensions_mut().insert(info.clone());
            request
        });
        let service = Client::in_process(service);
        let connection = Connection::new(Arc::new(move || service.clone()));
        Ok(User::new(client.name, connection)
            .with_revocation(move || find_client(&session.borrow(), &digest).is_none()))
    }
}

/// The client with this certificate, if he may still come in.
fn find_client(session: &SessionState, digest: &str) -> Option<ApiClient> {
    let client = session.client(|client| client.digest == digest)?;
    let expires_at = client.expires_at.as_ref().map_or(0, time::to_nanos);
    (time::unix_nanos(SystemTime::now()) < expires_at).then(|| client.clone())
}
