//! The list of a manager's gRPC services. Adding a service applies the role and audit rules of its
//! `.proto` file. The generated server limits the size of requests.

use std::convert::Infallible;

use http::{Request, Response};
use swarm_access::authorize::{AuthService, Authorizer};
use swarm_access::managers::Managers;
use swarm_access::managers::peers::PeerChannels;
use swarm_access::managers::replica_read::ReplicaReadGate;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::service::{Routes, RoutesBuilder};
use tower::Service;

use crate::leader::proxy::LeaderProxy;
use crate::leader::state::LeaderWatch;
use crate::raft::not_ready::NotReadyReason;

/// A generated gRPC server.
pub trait GrpcService:
    Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send + 'static>
    + NamedService
    + Clone
    + Send
    + Sync
    + 'static
{
}

impl<S> GrpcService for S
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: NamedService + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
{
}

/// The state needed to authorize calls and to forward them to the leader.
#[derive(Clone)]
pub(crate) struct Middleware {
    pub leader_state: LeaderWatch,
    pub authorizer: Authorizer,
    pub managers: Managers,
    pub peers: PeerChannels,
    pub replica_reads: ReplicaReadGate,
    pub not_ready: NotReadyReason,
}

/// The gRPC services of a manager.
pub struct Services {
    routes: RoutesBuilder,
    /// `None` in a simulation, which calls the leader directly and has no certificates.
    middleware: Option<Middleware>,
}

impl Services {
    pub(crate) fn new(middleware: Option<Middleware>) -> Self {
        Self { routes: RoutesBuilder::default(), middleware }
    }

    /// Adds a service whose calls are forwarded to the leader, except for replica reads.
    pub fn add_forwarded(&mut self, service: impl GrpcService) {
        let Some(middleware) = self.middleware.clone() else {
            self.routes.add_service(service);
            return;
        };

        let Middleware { leader_state, authorizer, managers, peers, replica_reads, not_ready } =
            middleware;
        let proxy = LeaderProxy::new(
            service,
            leader_state,
            authorizer,
            managers,
            peers,
            replica_reads,
            not_ready,
        );
        self.routes.add_service(proxy);
    }

    /// Adds a service that each manager serves itself.
    pub fn add_local(&mut self, service: impl GrpcService) {
        let Some(middleware) = &self.middleware else {
            self.routes.add_service(service);
            return;
        };

        self.routes.add_service(AuthService::new(service, middleware.authorizer.clone()));
    }

    pub(crate) fn into_routes(self) -> Routes {
        let router = self.routes.routes().into_axum_router();
        Routes::from(router.fallback(reject_missing_service)).prepare()
    }
}

async fn reject_missing_service(uri: http::Uri) -> Response<Body> {
    let message = match swarm_rpc::schema::method(uri.path()) {
        Some(method) => format!(
            "the {} API requires a feature that this manager's build of swarmd does not include",
            method.service
        ),
        None => String::new(),
    };
    Status::unimplemented(message).into_http()
}
