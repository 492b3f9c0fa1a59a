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
mod changes;
mod container_spec;
mod elsewhere;
mod entrance;
mod error;
mod events;
mod execs;
mod fields;
mod list;
mod logs;
mod operator;
mod query;
mod record;
mod redact;
mod registry_auth;
mod route_pattern;
mod routes;
mod server;
mod service_spec;
mod service_texts;
mod unread;
mod upgraded;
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
use access::ByAccess;
pub use api::{Api, Assigned, Facts};
use elsewhere::{Elsewhere, PassedOn, READ_ONLY_HEADER};
pub use entrance::{Entrance, Guest, Socket, TOO_MANY_CONNECTIONS};
pub use user::{Speak, User};

/// What clients get, at any number of entrances: clones share it.
#[derive(Clone)]
pub struct Answers {
    routes: ByAccess,
    /// Requests that change something.
    changes: TaskTracker,
    stopping: CancellationToken,
}

impl Answers {
    /// Those of `api`. A client whom the managers know is answered by what `speak` gives him.
    pub fn of(api: Api, speak: Speak) -> Self {
        let product = version::product(&api.facts().version);
        let (changes, stopping) = (TaskTracker::new(), api.stopping().clone());
        let elsewhere = Elsewhere::new(api.clone());
        let full = answered(api.clone(), elsewhere.clone(), changes.clone());
        let look = from_fn_with_state(api.clone(), access::read_only);
        let restricted = answered(api.read_only(), elsewhere.clone(), changes.clone());
        let seen = Router::new().fallback_service(restricted).layer(look);
        let [full, read_only] = [full, seen].map(|routes| version::router(routes, &product));
        let of_user = changes.clone();
        let personal = Arc::new(move |user: User| {
            let client = speak(&user);
            let api = api.for_user(user, client);
            let elsewhere = elsewhere.by(api.clone());
            version::router(answered(api, elsewhere, of_user.clone()), &product)
        });
        Self { routes: ByAccess { full, read_only, personal }, changes, stopping }
    }

    /// Gives them on one connection, which comes from another daemon: for somebody who may do everything, or for `user`.
    pub async fn converse<S>(self, connection: S, user: Option<User>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let access = Access::Full;
        let read_only = self.routes.clone().of(Access::ReadOnly, user.clone());
        let full = self.routes.of(access, user);
        let routes = Router::new().fallback_service(service_fn(move |request: Request| {
            let is_read_only = request.headers().contains_key(READ_ONLY_HEADER);
            if is_read_only { read_only.clone() } else { full.clone() }.oneshot(request)
        }));
        let (is_busy, until) = (Arc::default(), CancellationToken::new());
        let account = swarm_budget::current();
        let guest = Guest { stream: connection, access, user: None, account, is_busy, until };
        server::answer(guest, None, routes.layer(Extension(PassedOn)), self.stopping).await;
    }

    /// Gives them to the clients of `entrance` until cancelled.
    pub async fn serve<E: Entrance>(self, entrance: E, cancel: CancellationToken) {
        server::serve(entrance, self.routes, cancel).await;
        self.changes.close();
        // One that takes longer is as if the daemon had been killed.
        let _ = tokio::time::timeout(server::DRAIN, self.changes.wait()).await;
    }
}

/// All routes over `api`, for whoever asks by it.
fn answered(api: Api, elsewhere: Elsewhere, changes: TaskTracker) -> Router {
    // A layer of all routes themselves would copy each of them.
    let mut routes = Router::new().fallback_service(routes::all(api.clone()));
    routes = routes.layer(map_response(record::mark_handled));
    if api.user().is_some_and(|user| !user.is_admin()) {
        // Where the container is, which may be elsewhere.
        routes = routes.layer(from_fn_with_state(api.clone(), operator::judge));
    }
    routes
        .layer(from_fn_with_state(api, record::note))
        .layer(from_fn_with_state(elsewhere, elsewhere::pass_on))
        .layer(from_fn_with_state(changes, changes::finish))
}
