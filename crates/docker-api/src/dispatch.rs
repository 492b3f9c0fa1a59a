//! The request pipeline: matches a request against the route table and applies the route's
//! policies.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tokio_util::task::TaskTracker;

use crate::api::Api;
use crate::error::Error;
use crate::node_proxy::{Forwarded, NodeProxy};
use crate::query::Query;
use crate::route::{Match, Role};
use crate::routes::table::ROUTES;
use crate::user::User;
use crate::{audit, authz, go_http};

/// Maximum request body size in bytes. Matches the managers' limit for client requests.
const MAX_BODY_SIZE: usize = 8 << 20;

/// Serves requests with the permissions of `api`.
#[derive(Clone)]
pub struct Dispatcher {
    pub api: Api,
    pub proxy: NodeProxy,
    /// In-flight mutating requests.
    pub mutations: TaskTracker,
}

impl Dispatcher {
    /// Returns a service for requests without a version prefix.
    pub fn into_router(self) -> Router {
        let limit = DefaultBodyLimit::max(MAX_BODY_SIZE);
        Router::new().fallback(dispatch).layer(limit).with_state(self)
    }

    /// Forwards the request to the responsible node, which authorizes and audits it, or serves it
    /// locally.
    async fn serve(self, matched: Match, request: Request) -> Response {
        let is_forwarded = request.extensions().get::<Forwarded>().is_some();
        if !is_forwarded && let Some(node) = self.proxy.target_node(&self.api, &matched).await {
            return self.proxy.forward(&self.api, &node, &matched, request).await.into_response();
        }

        let api = self.api;
        let query = Query::from_uri(request.uri()).unwrap_or_default();
        if let Some(user) = api.user()
            && let Err(error) = authz::authorize(&api, user, &matched)
        {
            audit::record_denial(&api, user, &matched, &query, error.status);
            return authz::explain_denial(&matched, error).into_response();
        }

        let handler = |request| call_handler(api.clone(), matched.clone(), request);
        audit::record_request(&api, &matched, &query, request, handler).await
    }
}

async fn dispatch(State(dispatcher): State<Dispatcher>, request: Request) -> Response {
    let request = match go_http::merge_form_into_query(request).await {
        Ok(request) => request,
        Err(error) => return error.into_response(),
    };
    let matched = Match::new(ROUTES, request.method(), request.uri().path());

    if dispatcher.api.is_read_only() && matched.role() != Role::Viewer {
        if let Some(user) = request.extensions().get::<User>() {
            let query = Query::default();
            audit::record_denial(&dispatcher.api, user, &matched, &query, StatusCode::FORBIDDEN);
        }
        let message = format!("{matched} is not allowed: this connection is read-only");
        let error = Error::new(StatusCode::FORBIDDEN, message);
        return authz::explain_denial(&matched, error).into_response();
    }

    if !matched.is_mutation() {
        return dispatcher.serve(matched, request).await;
    }

    // Run to completion even if the client disconnects, so that containers are not left partially
    // started or stopped.
    let mutations = dispatcher.mutations.clone();
    match swarm_budget::spawn(mutations.track_future(dispatcher.serve(matched, request))).await {
        Ok(response) => response,
        // The task is never aborted, so this must be a panic.
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

async fn call_handler(api: Api, matched: Match, mut request: Request) -> Response {
    let Some(route) = matched.route else { return no_route(&matched).into_response() };
    request.extensions_mut().insert(matched);
    go_http::end_json_with_newline((route.handler)(request, api).await).await
}

/// Reports unimplemented endpoints of Docker's resources as unsupported, and returns 404 for any
/// other path.
fn no_route(matched: &Match) -> Error {
    let resource = matched.path.split('/').nth(1);
    if ROUTES.iter().any(|route| route.pattern.split('/').nth(1) == resource) {
        return Error::unsupported(&matched.to_string());
    }
    Error::not_found("page not found")
}
