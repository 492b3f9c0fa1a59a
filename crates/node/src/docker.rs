//! Serves the Docker API on this host's sockets, and on the ports that `remote_access` opens. The
//! ports also serve `swarmctl`.

mod certificate;
mod host_socket;
mod port;
mod sockets;
mod system_info;

use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use parking_lot::Mutex;
use swarm_budget::Pool;
use swarm_ca::Caller;
use swarm_client::Client;
use swarm_docker_api::{Access, Api, ApiServer, ClientFactory, Listener, SupportCollector, User};
use swarm_plugin::Plugins;
use swarm_standalone::Containers;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::transport::server::TcpConnectInfo;
use tower::ServiceExt;

pub use self::sockets::task_sockets;

use self::certificate::CertificateRenewer;
use self::port::ClientPort;
use self::sockets::Sockets;
use crate::args::Args;
use crate::host::Host;
use crate::server::clients::ClientService;
use crate::server::router::Router;
use crate::state::settings::Settings;

/// Maximum number of `swarmctl` connections queued after their handshake.
const ACCEPT_QUEUE_SIZE: usize = 64;

/// Handle to the running Docker API server.
pub struct DockerApi {
    /// State shared by the handlers.
    pub api: Api,
    pub handler: ApiServer,
    server_tasks: JoinSet<()>,
    sockets: Sockets,
}

impl DockerApi {
    /// Serves the API on all sockets until the host is canceled. Cluster requests are sent to
    /// `router` as the local root user.
    pub async fn serve(
        host: &Host,
        router: Router,
        containers: Containers,
        plugins: Plugins,
        support: SupportCollector,
    ) -> Result<Self> {
        let system_info = system_info::collect(host, support)
            .await
            .context("failed to collect system information")?;

        let local = router.clone().map_request(|mut request: Request<Body>| {
            request.extensions_mut().insert(Caller::Local);
            request
        });
        let client = Client::in_process(local);
        let api = Api::new(
            client,
            host.engine.clone(),
            containers,
            plugins,
            host.stack_helper.git().clone(),
            system_info,
            host.cancel.clone(),
        );

        let handler = ApiServer::new(api.clone(), client_factory(router));
        host.docker_handler
            .set(handler.clone())
            .map_err(|_| anyhow!("Docker API server is already running"))?;

        let (sockets, listeners) =
            Sockets::open(host).await.context("failed to open Docker API sockets")?;

        let mut server_tasks = JoinSet::new();
        for socket in listeners {
            spawn_server(&mut server_tasks, socket, &handler, host);
        }

        Ok(Self { api, handler, server_tasks, sockets })
    }

    /// Waits for all requests to complete. The sockets are retained if containers on this node may
    /// have them mounted.
    pub async fn shut_down(mut self, has_containers: bool) -> Result<()> {
        while let Some(result) = self.server_tasks.join_next().await {
            result.context("Docker API server failed")?;
        }

        self.sockets.wait_handed_over().await;
        if !has_containers {
            self.sockets.remove().await;
        }
        Ok(())
    }
}

fn spawn_server(
    server_tasks: &mut JoinSet<()>,
    listener: impl Listener,
    handler: &ApiServer,
    host: &Host,
) {
    // Only the accept loop runs on this pool. Each connection moves to the pool of its caller.
    let runtime = host.budgets.runtime(Pool::Admin);
    server_tasks.spawn_on(handler.clone().serve(listener, host.cancel.clone()), runtime);
}

/// Returns a factory for cluster clients that act on behalf of a Docker API user.
fn client_factory(router: Router) -> ClientFactory {
    // gRPC services are not `Sync`. The lock is only held to clone the router.
    let router = Mutex::new(router);

    Arc::new(move |user: &User| {
        let client_id = user.client.id.clone();
        let remote_addr = user.remote_addr;

        let router = router.lock().clone();
        Client::in_process(router.map_request(move |mut request: Request<Body>| {
            let extensions = request.extensions_mut();
            extensions.insert(Caller::Client { client_id: client_id.clone() });
            extensions.insert(TcpConnectInfo { local_addr: None, remote_addr });
            request
        }))
    })
}

/// Returns the `HOST:PORT` client addresses of this node that are reported to the managers.
pub fn client_addrs(args: &Args, settings: &Settings) -> Vec<String> {
    let host = settings.advertise_addr.rsplit_once(':').map_or("", |(host, _)| host);
    args.docker_api_tcp.iter().flat_map(|port| port.swarmctl_endpoints(host)).collect()
}

/// Serves Docker clients and `swarmctl` on a TCP port until `closed` is canceled. The port accepts
/// clients once the node is in a cluster.
pub async fn serve_port(
    host: &Host,
    handler: ApiServer,
    router: Router,
    listener: TcpListener,
    access: Access,
    closed: CancellationToken,
) {
    let (sender, accepted) = mpsc::channel(ACCEPT_QUEUE_SIZE);
    let port = ClientPort::new(host, listener, access, sender, closed.clone());
    let mut accept_loop = JoinSet::new();
    accept_loop.spawn_on(handler.serve(port, closed.clone()), host.budgets.runtime(Pool::Admin));

    let service = ClientService { router, session: host.session.subscribe() };
    tokio::join!(service.serve(accepted, closed), accept_loop.join_all());
}

/// Spawns a task that obtains and renews the server certificate while the node serves remote
/// clients.
pub fn spawn_certificate_renewer(host: &Host) {
    let renewer = CertificateRenewer {
        has_configured_ports: host.args.serves_clients(),
        configured_names: host.args.certificate_names(),
        session: host.session.subscribe(),
        tls: host.api_tls.clone(),
    };
    tokio::spawn(host.cancel.clone().run_until_cancelled_owned(renewer.run()));
}
