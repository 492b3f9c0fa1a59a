//! The calls of the API by kind of object, as Docker's documentation has them.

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

/// First parts of paths that Docker's daemon answers.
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

/// Largest body of a request, bytes: what managers take of a client at most.
const MAX_BODY_SIZE: usize = 8 << 20;

/// All routes over `api`.
pub fn router(api: Api) -> Router {
    registered()
        .fallback(fallback)
        .method_not_allowed_fallback(fallback)
        .layer(DefaultBodyLimit::max(MAX_BODY_SIZE))
        .with_state(api)
}

/// Returns all routes, without fallbacks or state. Each needs an audit rule in [`crate::record`].
pub fn registered() -> Router<Api> {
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

/// Docker's calls that are not built are refused by name, all else does not exist.
async fn fallback(request: Request) -> Error {
    let path = request.uri().path();
    match path.split('/').nth(1) {
        Some(kind) if RESOURCES.contains(&kind) => {
            Error::unsupported(&format!("{} {path}", request.method()))
        }
        _ => Error::new(StatusCode::NOT_FOUND, "page not found"),
    }
}
