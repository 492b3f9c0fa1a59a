//! Logs and terminals of standalone containers. The container's node authorizes them.

use axum::extract::{Extension, Path, Query, State, WebSocketUpgrade};
use axum::http::HeaderMap;
use axum::response::Response;
use swarm_client::engine::Engine;

use super::context::{Context, READ_TIMEOUT};
use crate::logs::{LogFilter, follow_container};
use crate::server::Server;
use crate::server::error::HttpError;
use crate::server::streams::{last_event_id, sse_response};
use crate::session::User;
use crate::terminal::ContainerRef;

/// Streams the log of a container as events.
pub async fn logs(
    context: Context,
    Extension(user): Extension<User>,
    Path((node_id, name)): Path<(String, String)>,
    Query(filter): Query<LogFilter>,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let filter = filter.resume(last_event_id(&headers));
    let request = |engine: Engine| follow_container(engine, name.clone(), filter.clone());
    Ok(sse_response(user, context.query_node(&node_id, READ_TIMEOUT, request).await?))
}

/// Opens a shell in a container.
pub async fn terminal(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Path((node_id, container_id)): Path<(String, String)>,
    upgrade: WebSocketUpgrade,
) -> Response {
    server.open_terminal(user, upgrade, ContainerRef { node_id, container_id })
}
