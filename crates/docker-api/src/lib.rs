//! The Docker Engine REST API, for clients that exist already.
//!
//! Swarm's calls go to the same services as those of `swarmctl`, through the daemon's local socket; what is on this node
//! is read from its engine. The way of a request:
//!
//! - [`entrance`]: where clients connect, and who finds out what they may do.
//! - [`server`]: answers them within limits, and ends their connections with the daemon;
//!   [`unread`]: lets them send what is refused.
//! - [`version`]: takes the version out of the path, or refuses it.
//! - [`changes`]: has them done whole.
//! - [`access`]: refuses what those do not get who may only look; [`operator`]: what
//!   operators may not do; [`user`]: who they are.
//! - [`redact`]: removes what read-only clients and operators must not see from responses.
//! - [`elsewhere`]: passes on what concerns the containers of other nodes.
//! - [`record`]: audits requests that change something or enter a container; [`route_pattern`]: matches their paths.
//! - [`routes`]: a module for each kind of object, named as in Docker's documentation of the API.
//! - [`events`]: gathers what happens, for whoever asks later or goes on listening.
//! - [`execs`]: commands that clients run in containers; [`upgraded`]: connections that carry their streams.
//! - [`query`], [`fields`]: what the request says, read as Docker reads it; [`service_spec`], [`container_spec`] and
//!   [`registry_auth`]: its largest parts.
//! - [`list`], [`logs`]: answers that may be long; [`service_texts`]: parts of them that stay the same.
//! - [`error`]: what went wrong, as a status and a message.
#![forbid(unsafe_code)]

mod access;
mod api;
mod audit;
mod authz;
mod container_spec;
mod drain_body;
mod error;
mod events;
mod execs;
mod fields;
mod hijack;
mod list;
mod listener;
mod logs;
mod node_proxy;
mod query;
mod redact;
mod registry_auth;
mod route_pattern;
mod routes;
mod server;
mod service_cache;
mod service_spec;
mod uncancellable;
mod user;
mod version;

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::{from_fn_with_state, map_response};
use axum::{Extension, Router};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::{ServiceExt, service_fn};

pub use access::Access;
use access::Routers;
pub use api::{Api, NodeAssignments, SystemInfo};
pub use listener::{ClientConn, Listener, Socket, TOO_MANY_CONNECTIONS};
use node_proxy::{Forwarded, NodeProxy, READ_ONLY_HEADER};
pub use user::{ClientFactory, User};

/// What clients get, at any number of entrances: clones share it.
#[derive(Clone)]
pub struct ApiServer {
    routes: Routers,
    /// Requests that change something.
    mutations: TaskTracker,
    stopping: CancellationToken,
}

impl ApiServer {
    /// Those of `api`. A client whom the managers know is answered by what `speak` gives him.
    pub fn new(api: Api, client_factory: ClientFactory) -> Self {
        let product = version::server_version(&api.system_info().version);
        let (mutations, stopping) = (TaskTracker::new(), api.stopping().clone());
        let proxy = NodeProxy::new(api.clone());
        let full = build_router(api.clone(), proxy.clone(), mutations.clone());
        let read_only_layer = from_fn_with_state(api.clone(), access::enforce_read_only);
        let restricted = build_router(api.read_only(), proxy.clone(), mutations.clone());
        let read_only_routes = Router::new().fallback_service(restricted).layer(read_only_layer);
        let [full, read_only] =
            [full, read_only_routes].map(|routes| version::router(routes, &product));
        let user_mutations = mutations.clone();
        let per_user = Arc::new(move |user: User| {
            let client = client_factory(&user);
            let api = api.for_user(user, client);
            let proxy = proxy.with_api(api.clone());
            version::router(build_router(api, proxy, user_mutations.clone()), &product)
        });
        Self { routes: Routers { full, read_only, per_user }, mutations, stopping }
    }

    /// Gives them on one connection, which comes from another daemon: for somebody who may do everything, or for `user`.
    pub async fn serve_connection<S>(self, connection: S, user: Option<User>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let access = Access::Full;
        let read_only = self.routes.clone().select(Access::ReadOnly, user.clone());
        let full = self.routes.select(access, user);
        let routes = Router::new().fallback_service(service_fn(move |request: Request| {
            let is_read_only = request.headers().contains_key(READ_ONLY_HEADER);
            if is_read_only { read_only.clone() } else { full.clone() }.oneshot(request)
        }));
        let (is_busy, evicted) = (Arc::default(), CancellationToken::new());
        let account = swarm_budget::current();
        let conn = ClientConn { stream: connection, access, user: None, account, is_busy, evicted };
        server::serve_connection(conn, None, routes.layer(Extension(Forwarded)), self.stopping)
            .await;
    }

    /// Gives them to the clients of `entrance` until cancelled.
    pub async fn serve<E: Listener>(self, listener: E, cancel: CancellationToken) {
        server::serve(listener, self.routes, cancel).await;
        self.mutations.close();
        // One that takes longer is as if the daemon had been killed.
        let _ = tokio::time::timeout(server::DRAIN_TIMEOUT, self.mutations.wait()).await;
    }
}

/// All routes over `api`, for whoever asks by it.
fn build_router(api: Api, proxy: NodeProxy, mutations: TaskTracker) -> Router {
    // A layer of all routes themselves would copy each of them.
    let mut routes = Router::new().fallback_service(routes::router(api.clone()));
    routes = routes.layer(map_response(audit::mark_handled));
    if api.user().is_some_and(|user| !user.is_admin()) {
        // Where the container is, which may be elsewhere.
        routes = routes.layer(from_fn_with_state(api.clone(), authz::authorize));
    }
    routes
        .layer(from_fn_with_state(api, audit::audit_request))
        .layer(from_fn_with_state(proxy, node_proxy::proxy_request))
        .layer(from_fn_with_state(mutations, uncancellable::run_to_completion))
}
