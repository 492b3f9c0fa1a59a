//! Serves the web UI to remote browsers. Each user is an API client on the managers' allow
//! list, whose requests take the same path as `swarmctl` requests.

mod authenticator;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::Certificate;
use swarm_budget::{Budgets, Tier, address_key};
use swarm_ca::{ApiTls, Caller};
use swarm_client::Client;
use swarm_gitops::Webhooks;
use swarm_raft_store::View;
use swarm_web_ui::{BusyFlag, Deployer, Server, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tower::ServiceExt;

use self::authenticator::ClientAuthenticator;
use crate::host::Host;
use crate::membership::Membership;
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

/// The sources of the web UI's certificates and settings.
#[derive(Clone)]
struct Site {
    /// Has the node's own certificate, once the managers have issued it.
    tls: watch::Receiver<Option<ApiTls>>,
    membership: Arc<Membership>,
}

impl Site {
    /// Returns this manager's copy of the store, which is available without a leader.
    async fn view(&self) -> Option<View> {
        let manager = self.membership.member().await?.manager().await?;
        Some(manager.store().view())
    }

    async fn handshake(&self, tls: &ApiTls, tcp: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        // Disable Nagle's algorithm to keep terminal input responsive.
        tcp.set_nodelay(true)?;
        let certificate = self.view().await.and_then(|view| host_certificate(&view));
        tls.accept_browser(tcp, certificate.as_ref()).await
    }
}

/// Returns the certificate that the leader maintains for the hostname of the web UI.
fn host_certificate(view: &View) -> Option<Certificate> {
    let (host, _) = view.cluster()?.ui_site()?;
    view.by_name::<Certificate>(host).cloned()
}

/// Serves the web UI and `webhooks` until `closed` is canceled, which also ends all sessions. RPCs
/// are sent to `router`.
pub async fn serve_port(
    host: &Host,
    membership: Arc<Membership>,
    router: Router,
    webhooks: Webhooks,
    listener: TcpListener,
    closed: CancellationToken,
) {
    let site = Site { tls: host.api_tls.subscribe(), membership };
    let server = new_server(host, site.clone(), router, closed.clone());
    let budgets = host.budgets.clone();

    let accept_loop = accept_connections(listener, site, server, webhooks, budgets, closed.clone());
    closed.run_until_cancelled(accept_loop).await;
}

fn new_server(host: &Host, site: Site, router: Router, closed: CancellationToken) -> Server {
    let local_service = router.clone().map_request(|mut request: Request<Body>| {
        request.extensions_mut().insert(Caller::Local);
        request
    });
    let local_client = Client::in_process(local_service);

    let service = Mutex::new(ClientService { router, session: host.session.subscribe() });
    let authenticator =
        ClientAuthenticator { service, session: host.session.subscribe(), site, closed };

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
    site: Site,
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

        let tls = site.tls.borrow().clone();
        let Some(permit) = limit.acquire(address_key(remote.ip())) else { continue };
        let Some(tls) = tls else { continue };

        let server = server.clone();
        let site = site.clone();
        let evicted = permit.activity.evicted.clone();
        let account =
            budgets.account(swarm_budget::Caller::from_address(Tier::AnonymousHttp, remote.ip()));
        let hooks = webhooks.routes(address_key(remote.ip()));

        let connection = account.run(async move {
            if let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, site.handshake(&tls, tcp)).await {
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
