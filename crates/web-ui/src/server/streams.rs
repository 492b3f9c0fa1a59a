//! Routes that stay open until the user leaves or is revoked: live updates, logs and terminals.

use std::io;

use axum::Router;
use axum::body::Body;
use axum::extract::{Extension, Path, Query, State, WebSocketUpgrade};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use serde::Deserialize;
use swarm_rpc::{LogContext, LogSelector};

use super::Server;
use super::error::HttpError;
use crate::cache::ClusterCache;
use crate::cluster::stack_name;
use crate::logs;
use crate::logs::LogFilter;
use crate::session::{MAX_PERMITS_PER_USER, User};
use crate::terminal::{self, ContainerRef};
use crate::view::View;

pub fn routes() -> Router<Server> {
    Router::new()
        .route("/live", get(live_events))
        .route("/log", get(log_events))
        .route("/terminal/{task}", get(open_terminal))
}

#[derive(Deserialize)]
struct LiveQuery {
    /// Unset for a page without live content.
    page: Option<String>,
    #[serde(default)]
    state: String,
}

/// Streams the changes of a page as events. A reconnecting browser sends the ID of the last event
/// it received.
async fn live_events(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Query(query): Query<LiveQuery>,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let Some(path) = &query.page else {
        return Ok(sse_response(user, server.0.live_views.heartbeats()));
    };
    let view = View::from_path(path).ok_or_else(HttpError::not_found)?;
    let state = last_event_id(&headers).unwrap_or(&query.state);
    let events = server.0.live_views.events(&view, &user.permissions, state);
    Ok(sse_response(user, events))
}

pub(super) fn last_event_id(headers: &HeaderMap) -> Option<&str> {
    headers.get("last-event-id")?.to_str().ok().filter(|id| !id.is_empty())
}

/// Streams events until the user's access is revoked.
pub(super) fn sse_response(
    user: User,
    events: impl Stream<Item = Bytes> + Send + 'static,
) -> Response {
    let events = events.take_until(Box::pin(user.wait_revoked())).map(Ok::<_, io::Error>);
    ([(CONTENT_TYPE, "text/event-stream")], Body::from_stream(events)).into_response()
}

/// The object whose logs are requested. Only one field is set.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LogSource {
    stack: String,
    service: String,
    task: String,
}

impl LogSource {
    fn selector(&self, cache: &ClusterCache) -> LogSelector {
        let mut selector = LogSelector::default();
        if !self.task.is_empty() {
            selector.task_ids.push(self.task.clone());
        }
        for service in cache.read().services.values() {
            let is_in_stack = !self.stack.is_empty() && stack_name(service) == self.stack;
            if is_in_stack || [service.spec_name(), &service.id].contains(&self.service.as_str()) {
                selector.service_ids.push(service.id.clone());
            }
        }
        selector
    }

    /// Returns once the source has a service that `selected` lacks.
    async fn wait_for_other_services(self, cache: ClusterCache, selected: LogSelector) {
        let mut changes = cache.watch_version();
        while self.selector(&cache).service_ids.iter().all(|id| selected.service_ids.contains(id)) {
            // The cache holds the sender, so the channel cannot close.
            let _ = changes.changed().await;
        }
    }
}

async fn log_events(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Query(source): Query<LogSource>,
    Query(filter): Query<LogFilter>,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let cache = server.0.live_views.cache().clone();
    let subscriber = cache.subscribe_when_ready().await;

    let selector = source.selector(&cache);
    if selector == LogSelector::default() {
        return Err(HttpError::not_found());
    }
    let outdated = source.wait_for_other_services(cache.clone(), selector.clone());

    // The subscriber keeps the cache current, so that the lines of new tasks have a name.
    let name_task = Box::new(move |context: &LogContext| {
        let _subscriber = &subscriber;
        logs::task_name(&cache.read(), context)
    });
    let filter = filter.resume(last_event_id(&headers));
    let lines = logs::follow(&user.connection.client(), selector, filter, name_task).await?;
    // The page reconnects, and resumes after its last line.
    Ok(sse_response(user, lines.take_until(outdated)))
}

async fn open_terminal(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Path(task): Path<String>,
    upgrade: WebSocketUpgrade,
) -> Result<Response, HttpError> {
    let target = {
        let cluster = server.0.live_views.cache().read();
        let task = cluster.tasks.get(&task).ok_or_else(HttpError::not_found)?;
        let container = task.status.as_ref().and_then(|status| status.container.as_ref());
        let container =
            container.ok_or_else(|| HttpError::invalid("task has no container yet".into()))?;
        let container_id = container.container_id.clone();
        ContainerRef { node_id: task.node_id.clone(), container_id }
    };
    Ok(server.open_terminal(user, upgrade, target))
}

impl Server {
    /// Upgrades the connection to a shell in `target`, which is closed when the user's access is
    /// revoked.
    pub(super) fn open_terminal(
        &self,
        user: User,
        upgrade: WebSocketUpgrade,
        target: ContainerRef,
    ) -> Response {
        let Some(permit) = self.0.terminal_permits.try_acquire(&user.name) else {
            let reason = format!(
                "limit of {MAX_PERMITS_PER_USER} open terminals reached; close a terminal first"
            );
            return upgrade.on_upgrade(|socket| terminal::close(socket, reason));
        };

        let client = user.connection.client();
        upgrade.on_upgrade(|socket| async move {
            tokio::select! {
                () = terminal::serve(socket, client, target) => {}
                () = user.wait_revoked() => {}
            }
            drop(permit);
        })
    }
}
