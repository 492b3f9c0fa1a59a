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
use swarm_ca::{ApiTls, Caller, ClientInfo, signer};
use swarm_client::Client;
use swarm_ui::{Busy, Door, Line, Proof, Site, SiteConfig, User};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tower::ServiceExt;

use crate::docker::certificate::CertificateKeeper;
use crate::host::Host;
use crate::server::clients::Calls;
use crate::server::router::Router;

/// Open connections: each page that is looked at has one or two.
const CONNECTIONS: usize = 1024;
/// As many of them may come from one address, so that it cannot keep the others out. A whole site may be behind it.
const PER_ADDRESS: usize = 256;
/// A browser has connected within this time.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// After a connection that could not be taken.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves the page where the command line says so, until the host is cancelled. Calls go to `router`.
pub async fn serve(host: &Host, router: Router) -> Result<()> {
    let Some(port) = &host.args.ui_addr else { return Ok(()) };
    let listener = TcpListener::bind(port.address).await;
    let listener = listener.with_context(|| format!("--ui-addr {}", port.address))?;
    let tls = watch::Sender::new(None);
    let known = tls.subscribe();
    let (names, session) = (port.names.clone(), host.session.subscribe());
    let keeper = CertificateKeeper { names, session, tls };
    let local = router.clone().map_request(|mut request: Request<Body>| {
        request.extensions_mut().insert(Caller::Local);
        request
    });
    let local = Client::within(local);
    let calls = Mutex::new(Calls { router, session: host.session.subscribe() });
    let door = Clients { calls, session: host.session.subscribe(), tls: known.clone() };
    // The site spawns the tasks that render pages on the runtime that is current.
    let entered = host.budgets.runtime(Tier::Browser.pool()).enter();
    let site = Site::new(SiteConfig {
        line: Line::new(Arc::new(move || local.clone())),
        hosts: Vec::new(),
        deploy: None,
        door: Some(Arc::new(door)),
    });
    drop(entered);
    let accepting = accept(listener, known, site, host.budgets.clone());
    let serving = async { tokio::join!(keeper.run(), accepting) };
    let cancel = host.cancel.clone();
    tokio::spawn(async move { cancel.run_until_cancelled(serving).await });
    Ok(())
}

/// Lets browsers in as soon as the managers have issued a certificate.
async fn accept(
    listener: TcpListener,
    tls: watch::Receiver<Option<ApiTls>>,
    site: Site,
    budgets: Budgets,
) {
    let limit = budgets.connection_limit("visitor", CONNECTIONS, PER_ADDRESS);
    loop {
        let (tcp, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "could not accept the connection of a browser");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (Some(tls), Some(permit)) = (tls.borrow().clone(), limit.acquire(origin(from.ip())))
        else {
            continue;
        };
        let (site, evicted) = (site.clone(), permit.activity.evicted.clone());
        let account = budgets.account(swarm_budget::Caller::address(Tier::Visitor, from.ip()));
        let connection = account.run(async move {
            if let Ok(Ok(stream)) = timeout(HANDSHAKE, greet(&tls, tcp)).await {
                // A connection is not evicted while a logged-in user has a request on it, including an event stream.
                let busy = Busy(permit.activity.busy());
                site.converse(stream, Some(from), busy).await;
            }
            drop(permit);
        });
        tokio::spawn(evicted.run_until_cancelled_owned(connection));
    }
}

async fn greet(tls: &ApiTls, tcp: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    // What is typed in a terminal must not wait.
    tcp.set_nodelay(true)?;
    tls.accept_browser(tcp).await
}

/// The clients on the managers' list.
struct Clients {
    /// The lock is there because services of gRPC are not `Sync`; it is held only to clone them.
    calls: Mutex<Calls>,
    session: watch::Receiver<SessionState>,
    tls: watch::Receiver<Option<ApiTls>>,
}

impl Door for Clients {
    fn is_server_name(&self, name: &str) -> bool {
        self.tls.borrow().as_ref().is_some_and(|tls| tls.is_valid_for(name))
    }

    fn admit(&self, proof: &Proof, from: Option<SocketAddr>) -> Result<User, String> {
        let message = proof.message.as_bytes();
        let digest = signer(&proof.certificate, message, &proof.signature);
        let digest = digest.map_err(|error| error.to_string())?;
        let session = self.session.clone();
        let client = find(&session.borrow(), &digest);
        let client = client.ok_or("the cluster has removed this client, or it has expired")?;
        let info = ClientInfo { digest: digest.clone(), remote: from };
        let calls = self.calls.lock().clone().map_request(move |mut request: Request<Body>| {
            request.extensions_mut().insert(info.clone());
            request
        });
        let calls = Client::within(calls);
        let line = Line::new(Arc::new(move || calls.clone()));
        Ok(User::new(client.name, line).until(move || find(&session.borrow(), &digest).is_none()))
    }
}

/// The client with this certificate, if he may still come in.
fn find(session: &SessionState, digest: &str) -> Option<ApiClient> {
    let client = session.client(|client| client.digest == digest)?;
    let end = client.expires_at.as_ref().map_or(0, time::to_nanos);
    (time::nanos_of(SystemTime::now()) < end).then(|| client.clone())
}
