//! API routes, grouped by resource as in the Docker Engine API reference.

mod auth;
mod build;
mod buildkit;
mod commit;
mod configs;
mod containers;
mod distribution;
mod events;
mod exec;
mod images;
mod networks;
mod nodes;
mod secrets;
mod services;
mod swarm;
mod system;
mod tasks;
mod volumes;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::StatusCode;

use crate::api::Api;
use crate::error::Error;

/// First path segments of the Docker Engine API endpoints.
const RESOURCES: &[&str] = &[
    "auth",
    "build",
    "commit",
    "configs",
    "containers",
    "distribution",
    "events",
    "exec",
    "grpc",
    "images",
    "info",
    "networks",
    "nodes",
    "plugins",
    "secrets",
    "services",
    "session",
    "swarm",
    "system",
    "tasks",
    "volumes",
];

/// Maximum request body size in bytes. Matches the managers' limit for client requests.
const MAX_BODY_SIZE: usize = 8 << 20;

/// Builds the router with `api` as its state.
pub fn router(api: Api) -> Router {
    all_routes()
        .fallback(fallback)
        .method_not_allowed_fallback(fallback)
        .layer(DefaultBodyLimit::max(MAX_BODY_SIZE))
        .with_state(api)
}

/// Returns all routes, without fallbacks or state. Each route needs an audit rule in [`crate::audit`].
pub fn all_routes() -> Router<Api> {
    Router::new()
        .merge(auth::routes())
        .merge(build::routes())
        .merge(buildkit::routes())
        .merge(commit::routes())
        .merge(configs::routes())
        .merge(containers::routes())
        .merge(distribution::routes())
        .merge(events::routes())
        .merge(exec::routes())
        .merge(images::routes())
        .merge(networks::routes())
        .merge(nodes::routes())
        .merge(secrets::routes())
        .merge(services::routes())
        .merge(swarm::routes())
        .merge(system::routes())
        .merge(tasks::routes())
        .merge(volumes::routes())
}

/// Reports unimplemented Docker endpoints as unsupported, and returns 404 for any other path.
async fn fallback(request: Request) -> Error {
    let path = request.uri().path();
    match path.split('/').nth(1) {
        Some(kind) if RESOURCES.contains(&kind) => {
            Error::unsupported(&format!("{} {path}", request.method()))
        }
        _ => Error::new(StatusCode::NOT_FOUND, "page not found"),
    }
}
