//! Docker's API on this host: what the daemon says of itself there, and the sockets and ports on which it is served. The ports
//! are `swarmctl`'s too.

pub mod certificate;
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
use swarm_docker_api::{Api, ApiServer, ClientFactory, Listener, User};
use swarm_standalone::Containers;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::transport::server::TcpConnectInfo;
use tower::ServiceExt;

pub use self::sockets::for_tasks;

use self::certificate::CertificateRenewer;
use self::port::Port;
use self::sockets::Sockets;
use crate::args::Args;
use crate::host::Host;
use crate::server::clients::{AcceptedConnection, ClientService};
use crate::server::router::Router;
use crate::state::settings::Settings;

/// Connections of `swarmctl` that wait to be served after their handshake.
const ACCEPT_QUEUE_SIZE: usize = 64;

/// Docker's API while it is served.
pub struct DockerApi {
    serving: JoinSet<()>,
    sockets: Sockets,
}

impl DockerApi {
    /// Serves it on all sockets until the host is cancelled. Calls for the cluster go to `router`, as root's on this host.
    pub async fn serve(host: &Host, router: Router, containers: Containers) -> Result<Self> {
        let system_info =
            system_info::collect(host).await.context("gather what Docker's clients ask for")?;
        let local = router.clone().map_request(|mut request: Request<Body>| {
            request.extensions_mut().insert(Caller::Local);
            request
        });
        let client = Client::in_process(local);
        let api =
            Api::new(client, host.engine.clone(), containers, system_info, host.cancel.clone());
        let handler = ApiServer::new(api, client_factory(router.clone()));
        host.docker.set(handler.clone()).map_err(|_| anyhow!("Docker's API is served twice"))?;
        let (sender, accepted) = mpsc::channel(ACCEPT_QUEUE_SIZE);
        let ports = open_ports(host, sender).await?;
        let (sockets, listeners) = Sockets::open(host).await.context("sockets of Docker's API")?;
        let (mut serving, cancel) = (JoinSet::new(), &host.cancel);
        if !ports.is_empty() {
            let calls = ClientService { router, session: host.session.subscribe() };
            serving.spawn(calls.serve(accepted, cancel.clone()));
        }
        listeners.into_iter().for_each(|socket| serve(&mut serving, socket, &handler, host));
        ports.into_iter().for_each(|port| serve(&mut serving, port, &handler, host));
        Ok(Self { serving, sockets })
    }

    /// Waits until all requests have ended. The sockets stay if containers of this node may have them.
    pub async fn finish(mut self, has_containers: bool) -> Result<()> {
        while let Some(result) = self.serving.join_next().await {
            result.context("Docker's API")?;
        }
        self.sockets.wait_handed_over().await;
        if !has_containers {
            self.sockets.remove().await;
        }
        Ok(())
    }
}

fn serve(serving: &mut JoinSet<()>, listener: impl Listener, handler: &ApiServer, host: &Host) {
    // Only accepting happens there. Each connection moves to the pool of its caller.
    let runtime = host.budgets.runtime(Pool::Admin);
    serving.spawn_on(handler.clone().serve(listener, host.cancel.clone()), runtime);
}

/// Lets clients of Docker's API speak with the cluster in their own names.
fn client_factory(router: Router) -> ClientFactory {
    // Services of gRPC are not `Sync`: the lock is held only to clone them.
    let router = Mutex::new(router);
    Arc::new(move |user: &User| {
        let (client_id, remote_addr) = (user.client.id.clone(), user.remote_addr);
        Client::in_process(router.lock().clone().map_request(move |mut request: Request<Body>| {
            let extensions = request.extensions_mut();
            extensions.insert(Caller::Client { client_id: client_id.clone() });
            extensions.insert(TcpConnectInfo { local_addr: None, remote_addr });
            request
        }))
    })
}

/// HOST:PORT by which clients reach this node, as the managers are told.
pub fn client_addrs(args: &Args, settings: &Settings) -> Vec<String> {
    let host = settings.advertise_addr.rsplit_once(':').map_or("", |(host, _)| host);
    args.docker_api_tcp.iter().flat_map(|port| port.addresses(host)).collect()
}

/// Opens the ports that the command line names. They let clients in as soon as the node is in a cluster; those that are
/// `swarmctl` go to `calls`.
async fn open_ports(host: &Host, calls: mpsc::Sender<AcceptedConnection>) -> Result<Vec<Port>> {
    let mut ports = Vec::new();
    for port in &host.args.docker_api_tcp {
        let listener = TcpListener::bind(port.address).await;
        let listener = listener.with_context(|| format!("--docker-api-tcp {}", port.address))?;
        let (tls, session) = (host.api_tls.subscribe(), host.session.subscribe());
        ports.push(Port::new(listener, port.access, tls, session, calls.clone(), &host.budgets));
    }
    Ok(ports)
}

/// Gets this node a certificate for ports of clients, if it has any, and renews it.
pub fn spawn_certificate_renewer(host: &Host) {
    if host.args.serves_clients() {
        let names = host.args.docker_api_tcp.iter().flat_map(|port| port.names.clone()).collect();
        let (session, tls) = (host.session.subscribe(), host.api_tls.clone());
        let renewer = CertificateRenewer { names, session, tls };
        tokio::spawn(host.cancel.clone().run_until_cancelled_owned(renewer.run()));
    }
}
