//! Docker Engine REST API, for compatibility with existing clients.
//!
//! Swarm requests are forwarded through the daemon's local socket to the same gRPC services that
//! `swarmctl` uses. Node-local objects are read from the engine. Modules, in request processing
//! order:
//!
//! - `listener`: accepts and authenticates client connections.
//! - `server`: serves connections, enforces limits, and closes connections on shutdown.
//! - `drain_body`: drains the bodies of rejected requests.
//! - `version`: strips and validates the API version prefix.
//! - `dispatch`: matches a request to its `route` and applies the route's policies.
//! - `access`, `authz`: authorization for read-only clients and operators.
//! - `user`: client identity.
//! - `redact`: removes sensitive fields from responses to read-only clients and operators.
//! - `node_proxy`: forwards requests for containers on other nodes.
//! - `audit`: audits requests that modify state or access a container.
//! - `routes`: the route table, and one handler module per object type, named as in the Docker
//!   API reference.
//! - `events`: event history and subscriptions.
//! - `execs`: exec instances.
//! - `hijack`: hijacked connections that carry container streams.
//! - `query`, `fields`: Docker-compatible query string and JSON body parsing.
//! - `container_spec`, `registry_auth`: parsers for container specs and registry credentials.
//! - `list`, `logs`: streaming responses.
//! - `references`: protects the volumes and images of services from removal.
//! - `service_cache`: cache of serialized services.
//! - `error`: error responses.
#![forbid(unsafe_code)]

mod access;
mod api;
mod audit;
mod authz;
mod container_spec;
mod dispatch;
mod drain_body;
mod error;
mod events;
mod execs;
mod fields;
mod go_http;
mod hijack;
mod legacy_fields;
mod list;
mod listener;
mod logs;
mod node_proxy;
mod query;
mod redact;
mod references;
mod registry_auth;
mod route;
mod routes;
mod server;
mod service_cache;
mod stack_images;
mod task_endpoint;
mod user;
mod version;

use std::sync::Arc;

use axum::extract::Request;
use axum::{Extension, Router};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::{ServiceExt, service_fn};

pub use access::Access;
use access::Routers;
pub use api::{Api, NodeAssignments, SupportCollector, SupportError, SystemInfo};
use dispatch::Dispatcher;
pub use listener::{ClientConn, Listener, TOO_MANY_CONNECTIONS_RESPONSE, UnixSocketListener};
use node_proxy::{Forwarded, NodeProxy, READ_ONLY_HEADER};
pub use references::ClusterReferences;
pub use user::{ClientFactory, User};

/// The parsers of request bodies and headers, exported for fuzzing.
pub mod parsers {
    pub use crate::container_spec::parse as parse_container;
    pub use crate::fields::Fields;
    pub use crate::registry_auth::{for_all_registries, for_image};
}

/// Docker API server. Clones share the same state and can serve any number of listeners.
#[derive(Clone)]
pub struct ApiServer {
    routers: Routers,
    /// In-flight mutating requests.
    mutations: TaskTracker,
    shutdown: CancellationToken,
}

impl ApiServer {
    /// Creates a server for `api`. Requests from an authenticated user use the gRPC client that
    /// `client_factory` returns for that user.
    pub fn new(api: Api, client_factory: ClientFactory) -> Self {
        let is_experimental = api.system_info().is_experimental;
        let server_version = version::server_version(&api.system_info().version);
        let mutations = TaskTracker::new();
        let shutdown = api.shutdown_token().clone();

        let proxy = NodeProxy::default();
        let tracker = mutations.clone();
        let router = move |api: Api| {
            let dispatcher = Dispatcher { api, proxy: proxy.clone(), mutations: tracker.clone() };
            version::router(dispatcher.into_router(), &server_version, is_experimental)
        };

        let full = router(api.clone());
        let read_only = router(api.to_read_only());
        let per_user = Arc::new(move |user: User, access: Access| {
            let client = client_factory(&user);
            let api = api.for_user(user, client);
            router(if access == Access::ReadOnly { api.to_read_only() } else { api })
        });

        Self { routers: Routers { full, read_only, per_user }, mutations, shutdown }
    }

    /// Serves a single connection forwarded by another daemon, as `user` if specified and with full
    /// access otherwise.
    pub async fn serve_connection<S>(self, connection: S, user: Option<User>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let read_only = self.routers.clone().select(Access::ReadOnly, user.clone());
        let full = self.routers.select(Access::Full, user);
        let routes = Router::new().fallback_service(service_fn(move |request: Request| {
            let is_read_only = request.headers().contains_key(READ_ONLY_HEADER);
            let router = if is_read_only { &read_only } else { &full };
            router.clone().oneshot(request)
        }));

        let conn = ClientConn {
            stream: connection,
            access: Access::Full,
            user: None,
            account: swarm_budget::current(),
            is_busy: Arc::default(),
            evicted: CancellationToken::new(),
        };
        server::serve_connection(conn, None, routes.layer(Extension(Forwarded)), self.shutdown)
            .await;
    }

    /// Serves clients of `listener` until `cancel` is canceled.
    pub async fn serve<E: Listener>(self, listener: E, cancel: CancellationToken) {
        server::serve(listener, self.routers, cancel).await;

        self.mutations.close();
        // Requests that exceed the timeout are abandoned, as if the daemon had been killed.
        let _ = tokio::time::timeout(server::DRAIN_TIMEOUT, self.mutations.wait()).await;
    }
}
