//! gRPC server for remote `swarmctl` clients, which share ports with Docker clients.
//!
//! Every RPC has an authorization rule. Managers enforce the rules of manager services, and this
//! module enforces the rules of node services.

use std::convert::Infallible;
use std::future::ready;
use std::task::{Context, Poll};
use std::time::Duration;

use swarm_access::authorize::required_role;
use swarm_agent::session_state::SessionState;
use swarm_budget::Account;
use swarm_ca::{Caller, ClientConnection, ClientInfo, Keepalive};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::server::{Connected, TcpConnectInfo};
use tower::Service;

use super::grpc::{self, Http2Server};
use super::router::Router;

/// Keepalive settings, generous enough for slow links between users and the cluster.
const KEEPALIVE: Keepalive =
    Keepalive { interval: Duration::from_secs(10), timeout: Duration::from_secs(10) };

/// An authenticated client gRPC connection.
pub struct AcceptedConnection {
    pub stream: ClientConnection,
    pub account: Account,
    /// Canceled when the connection limiter evicts the connection.
    pub evicted: CancellationToken,
}

/// Exposes the node's gRPC services to remote clients.
#[derive(Clone)]
pub struct ClientService {
    pub router: Router,
    /// Session state, which contains the client allow list.
    pub session: watch::Receiver<SessionState>,
}

impl ClientService {
    /// Serves the connections received from `accepted` until canceled.
    pub async fn serve(
        self,
        mut accepted: mpsc::Receiver<AcceptedConnection>,
        cancel: CancellationToken,
    ) {
        let connections = TaskTracker::new();
        while let Some(Some(next)) = cancel.run_until_cancelled(accepted.recv()).await {
            let AcceptedConnection { stream, account, evicted } = next;
            let info = stream.connect_info();
            let service = self.clone();

            let http2 = Http2Server {
                account: account.clone(),
                keepalive: Some(KEEPALIVE),
                cancel: cancel.clone(),
            };
            let serving = http2.serve(stream, move |mut request| {
                request.extensions_mut().insert(info.clone());
                grpc::call(account.clone(), service.clone(), request)
            });
            connections.spawn(evicted.run_until_cancelled_owned(serving));
        }

        connections.close();
        connections.wait().await;
    }

    /// Authorizes the request and adds the caller's identity to its extensions.
    fn authorize(&self, request: &mut Request<Body>) -> Result<(), Status> {
        let info = request.extensions_mut().remove::<ClientInfo>().ok_or_else(client_removed)?;
        let client = self
            .session
            .borrow()
            .find_api_client(|client| client.digest == info.cert_digest && !client.expired)
            .cloned()
            .ok_or_else(client_removed)?;

        let caller = Caller::Client { client_id: client.id.clone() };
        request.extensions_mut().insert(caller);
        let connection = TcpConnectInfo { local_addr: None, remote_addr: info.remote_addr };
        request.extensions_mut().insert(connection);

        let path = request.uri().path();
        if !self.router.is_node_service(path) {
            return Ok(());
        }

        let Some(role) = required_role(path) else {
            return Err(Status::unimplemented(format!("unknown method {path}")));
        };
        let result = role.check_client(&client, path);
        if let Err(denial) = &result {
            self.router.audit_denial(request, denial);
        }
        result
    }
}

fn client_removed() -> Status {
    Status::permission_denied("this client was removed from the swarm")
}

impl Service<Request<Body>> for ClientService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = <Router as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.router.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        match self.authorize(&mut request) {
            Ok(()) => self.router.call(request),
            Err(status) => Box::pin(ready(Ok(status.into_http()))),
        }
    }
}
