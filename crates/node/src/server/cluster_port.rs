//! The mTLS port for other nodes. Any host can connect, because a joining node has no certificate
//! yet. Handshakes and anonymous requests run on dedicated threads, so that a flood does not delay
//! heartbeats or Raft messages.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures::future::Either;
use parking_lot::Mutex;
use swarm_agent::session_state::SessionState;
use swarm_budget::{Budgets, Caller, Permit, Pool, Tier, address_key};
use swarm_ca::{Connection, Credentials, Transport, configure_socket};
use tokio::io::DuplexStream;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};

use super::ACCEPT_RETRY_DELAY;
use super::callers::{self, BudgetOwner};
use super::connection::{ConnectionInfo, ConnectionLimits, LimitedConnection};
use super::grpc::{self, Http2Server};
use super::router::Router;

/// Maximum number of concurrent handshakes, sized for all nodes of a cluster reconnecting
/// simultaneously.
const MAX_HANDSHAKES: usize = 512;
/// Maximum number of concurrent handshakes from one address.
const MAX_HANDSHAKES_PER_ADDRESS: usize = 128;

/// Remote address of reverse connections, whose origin is known only from their certificate.
const REVERSE_ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// State shared by all connections on the cluster port.
pub struct ClusterPort {
    credentials: Credentials,
    /// Routers are not `Sync`; the lock is held only to clone it.
    router: Mutex<Router>,
    budgets: Budgets,
    connection_limits: ConnectionLimits,
    /// Session state, which lists the current managers.
    session: watch::Receiver<SessionState>,
    cancel: CancellationToken,
}

impl ClusterPort {
    pub fn new(
        credentials: Credentials,
        router: Router,
        budgets: Budgets,
        session: watch::Receiver<SessionState>,
        cancel: CancellationToken,
    ) -> Self {
        let connection_limits = ConnectionLimits::new(&budgets);
        Self {
            credentials,
            router: Mutex::new(router),
            budgets,
            connection_limits,
            session,
            cancel,
        }
    }

    /// Serves direct and reverse connections until canceled, then waits for them to drain.
    pub async fn serve(self, listener: TcpListener, mut reverse: mpsc::Receiver<DuplexStream>) {
        let port = Arc::new(self);
        let connections = TaskTracker::new();
        let handshakes =
            port.budgets.connection_limit("handshake", MAX_HANDSHAKES, MAX_HANDSHAKES_PER_ADDRESS);

        while let Some(accepted) =
            port.cancel.run_until_cancelled(accept(&listener, &mut reverse)).await
        {
            match accepted {
                Ok((transport, remote)) => {
                    // A dual-stack listener reports IPv4 clients as mapped IPv6 addresses.
                    let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
                    let Some(permit) = handshakes.acquire(address_key(remote.ip())) else {
                        continue;
                    };
                    connections.spawn(port.clone().serve_connection(transport, remote, permit));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept connection on cluster port");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }

        drop(listener);
        connections.close();
        connections.wait().await;
    }

    async fn serve_connection(
        self: Arc<Self>,
        transport: Box<dyn Transport>,
        remote: SocketAddr,
        permit: Permit<IpAddr>,
    ) {
        let handshake = self.cancel.run_until_cancelled(self.handshake(transport, remote, permit));
        let Some(connection) = handshake.await.flatten() else { return };
        let info = connection.info().clone();
        let evicted = info.evicted().clone();

        // The manager list may change while the connection is open, so the connection's budget
        // depends only on the certificate. Each request's budget is selected with the current list.
        let traffic = connection.traffic();
        let http2 = Http2Server {
            account: self.budgets.account(callers::connection_owner(
                info.caller(),
                remote,
                traffic,
            )),
            keepalive: Some(traffic.server_keepalive()),
            cancel: self.cancel.clone(),
        };
        let serving = http2.serve(connection, move |request| self.handle_request(&info, request));

        // Handle eviction outside the budget, because a throttled connection would detect it late
        // and hold its memory until then.
        evicted.run_until_cancelled(serving).await;
    }

    async fn handshake(
        &self,
        transport: Box<dyn Transport>,
        remote: SocketAddr,
        permit: Permit<IpAddr>,
    ) -> Option<LimitedConnection> {
        let credentials = self.credentials.clone();
        let account = self.budgets.account(Caller::from_address(Tier::Handshake, remote.ip()));
        let handshake =
            account.run(async move { Connection::accept(&credentials, transport).await });

        // The client retries if its handshake is evicted.
        let connection = match permit.activity.evicted.run_until_cancelled(handshake).await?? {
            Ok(connection) => connection,
            Err(error) => {
                tracing::debug!(%remote, %error, "TLS handshake failed");
                return None;
            }
        };

        let admitted = self.connection_limits.admit(connection, remote);
        if admitted.is_none() {
            tracing::debug!(%remote, "rejected connection: too many open connections");
        }
        admitted
    }

    fn peer_caller(&self, info: &ConnectionInfo) -> Caller {
        callers::peer_caller(info.caller(), info.remote(), &self.session.borrow())
    }

    fn handle_request(
        &self,
        info: &ConnectionInfo,
        mut request: Request<Body>,
    ) -> impl Future<Output = Response<Body>> + Send + use<> {
        request.extensions_mut().insert(info.clone());
        let router = self.router.lock().clone();

        match callers::request_owner(info.caller(), self.peer_caller(info), &mut request) {
            BudgetOwner::Forwarded(caller) if caller.tier.pool() != Pool::Cluster => {
                // The connection carries requests that a manager forwards for its users. Their
                // budgets limit the number of such connections, so it does not count against the
                // manager's limit.
                info.release_permit();
                let account = self.budgets.account(caller);
                Either::Left(grpc::relay(account.clone(), grpc::call(account, router, request)))
            }
            BudgetOwner::Forwarded(caller) | BudgetOwner::Peer(caller) => {
                Either::Right(grpc::call(self.budgets.account(caller), router, request))
            }
        }
    }
}

/// Waits for the next direct or reverse connection, and returns it with its remote address.
async fn accept(
    listener: &TcpListener,
    reverse: &mut mpsc::Receiver<DuplexStream>,
) -> std::io::Result<(Box<dyn Transport>, SocketAddr)> {
    let (tcp, remote) = tokio::select! {
        accepted = listener.accept() => accepted?,
        Some(stream) = reverse.recv() => return Ok((Box::new(stream), REVERSE_ADDR)),
    };
    // This fails only for a connection that is already closed, which the handshake reports.
    let _ = configure_socket(&tcp);
    Ok((Box::new(tcp), remote))
}
