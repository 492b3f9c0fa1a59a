//! HTTP server of the web UI: authentication, routes and handlers.

mod auth;
pub mod authenticator;
mod budget;
mod catalog;
mod change;
mod deploy;
mod error;
pub mod login;
mod objects;
mod stacks;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use axum::extract::{Extension, Form, Path, Query, State, WebSocketUpgrade};
use axum::http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Router, middleware};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use serde::Deserialize;
use swarm_api::id::random_id;
use swarm_client::Connection;
use swarm_rpc::{LogContext, LogSelector};
use tokio::io::{AsyncRead, AsyncWrite};

use self::authenticator::Authenticator;
use self::change::{ChangeError, Changer};
use self::error::HttpError;
use crate::action::{ServiceAction, set_availability};
use crate::asset::ASSETS;
use crate::cache::ClusterCache;
use crate::cluster::stack_name;
use crate::live::LiveViews;
use crate::logs::LogFilter;
use crate::page::{self, Layout};
use crate::session::{MAX_PERMITS_PER_USER, Permits, Sessions, User};
use crate::stack::deployer::Deployer;
use crate::terminal::{self, ContainerRef};
use crate::view::View;
use crate::view::format::fill_times;
use crate::{logs, panel};

/// Idle timeout for a connection. Browsers reconnect for their next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum size of the request headers. Browsers also send the cookies of other servers on the same
/// host.
const MAX_HEADER_BYTES: usize = 32 << 10;

/// The browser's remote address.
#[derive(Debug, Clone, Copy)]
struct RemoteAddr(Option<SocketAddr>);

/// Flag that is set while a connection is serving an authenticated request. A connection without
/// the flag can be evicted.
#[derive(Debug, Clone, Default)]
pub struct BusyFlag(pub Arc<AtomicBool>);

/// Web UI server configuration.
pub struct ServerConfig {
    /// Connection used to sync the cluster cache. The cache is shared by all users, because every
    /// cluster user may read it.
    pub connection: Connection,
    /// Allowed `Host` header values (`HOST:PORT`), to prevent DNS rebinding. With an
    /// `authenticator`, the certificate's names apply instead.
    pub allowed_hosts: Vec<String>,
    /// Deploys the files of the Compose editor.
    pub deployer: Deployer,
    /// Authenticator for cluster clients, if the UI is served over TLS.
    pub authenticator: Option<Arc<dyn Authenticator>>,
}

/// The web UI server. Clones share the same state.
#[derive(Clone)]
pub struct Server(Arc<Inner>);

struct Inner {
    live_views: LiveViews,
    sessions: Sessions,
    /// Limits the number of connections per user that are marked as busy.
    busy_permits: Permits,
    /// Permits for terminals. These are counted separately, because the HTTP server no longer owns
    /// a connection after it is upgraded to a terminal.
    terminal_permits: Permits,
    allowed_hosts: Vec<String>,
    deployer: Deployer,
    authenticator: Option<Arc<dyn Authenticator>>,
    /// Name of the session cookie. Randomized, because browsers share cookies among all ports of a
    /// host.
    cookie_name: String,
}

impl Server {
    /// Creates a server. The cluster is not contacted until the first page is requested.
    pub fn new(config: ServerConfig) -> Self {
        let live_views = LiveViews::start(ClusterCache::start(config.connection));
        // Browsers accept this prefix only over TLS, and never from a sibling hostname.
        let prefix = if config.authenticator.is_some() { "__Host-" } else { "" };
        let cookie_name = format!("{prefix}swarm-{}", &random_id()[..8]);
        let ServerConfig { allowed_hosts, deployer, authenticator, .. } = config;

        Self(Arc::new(Inner {
            live_views,
            sessions: Sessions::default(),
            busy_permits: Permits::default(),
            terminal_permits: Permits::default(),
            allowed_hosts,
            deployer,
            authenticator,
            cookie_name,
        }))
    }

    /// Returns a short-lived, single-use login path for `user`.
    pub fn login_path(&self, user: User) -> String {
        format!("/login?key={}", self.0.sessions.issue_token(user))
    }

    /// Serves a browser connection from `remote_addr` until it closes.
    pub async fn serve_connection<S>(
        &self,
        stream: S,
        remote_addr: Option<SocketAddr>,
        busy: BusyFlag,
    ) where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        self.serve_with_routes(stream, remote_addr, busy, Router::new()).await;
    }

    /// Like [`Self::serve_connection`], but also serves `routes`, which must authenticate and limit
    /// their own requests.
    pub async fn serve_with_routes<S>(
        &self,
        stream: S,
        remote_addr: Option<SocketAddr>,
        busy: BusyFlag,
        routes: Router,
    ) where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let router = self.router().layer(Extension(RemoteAddr(remote_addr))).layer(Extension(busy));
        let router = router.merge(routes);

        let serving = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(MAX_HEADER_BYTES)
            .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router))
            .with_upgrades();
        if let Err(error) = serving.await {
            tracing::debug!(%error, "web UI connection closed with an error");
        }
    }

    fn router(&self) -> Router {
        Router::new()
            .route("/map", get(view_page))
            .route("/services", get(view_page))
            .route("/nodes", get(view_page))
            .route("/volumes", get(view_page))
            .route("/events", get(view_page))
            .route("/service/{name}", get(view_page))
            .route("/node/{id}", get(view_page))
            .route("/task/{id}", get(view_page))
            .route("/stack/{name}", get(view_page))
            .merge(stacks::routes())
            .merge(catalog::routes())
            .route("/usage", get(usage_page))
            .route("/live", get(live_events))
            .route("/log", get(log_events))
            .route("/terminal/{task}", get(open_terminal))
            .route("/service/{name}/{action}", get(service_tab).post(run_service_action))
            .route("/node/{id}/{action}", post(run_node_action))
            .route("/panel/events", get(panel_events))
            .route("/panel/failures", get(panel_failures))
            .route("/panel/usage", get(panel_usage))
            .route("/panel/versions/{name}", get(panel_versions))
            .route("/panel/settings/{name}", get(panel_settings))
            .merge(login::routes())
            .route("/assets/{name}", get(serve_asset))
            .merge(objects::router())
            .fallback(not_found)
            .layer(middleware::from_fn(budget::enforce))
            .layer(middleware::from_fn_with_state(self.clone(), auth::require_auth))
            .with_state(self.clone())
    }

    fn render_page(
        &self,
        layout: Layout<'_>,
        user: &User,
        headers: &HeaderMap,
        main: &maud::Html,
    ) -> Response {
        let name = self.0.live_views.cache().read().name.clone();
        let cluster = if name.is_empty() { "swarm" } else { &name };
        let theme = auth::cookie(headers, "theme").unwrap_or_default();
        let layout = Layout { cluster, theme: &theme, ..layout };

        let mut response = Html(layout.render(user, main)).into_response();
        // The terminal emulator generates inline styles.
        if layout.styles.contains(&"xterm.css") {
            auth::allow_inline_styles(&mut response);
        }
        response
    }
}

async fn view_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let view = View::from_path(uri.path()).ok_or_else(HttpError::not_found)?;
    let (state, content) = server.0.live_views.snapshot(&view, &user.permissions).await;
    let cluster = server.0.live_views.cache().read();
    let title = view.title(&cluster);
    let main = maud::html! {
        (page::live_header(&view, &cluster))
        (page::live_page(&view, &state, &content))
        (page::panels(&view, &cluster, &user.permissions))
    };
    drop(cluster);

    let (scripts, styles): (&[&str], &[&str]) = match view {
        View::Map | View::Services | View::Events => (&["map.js"], &[]),
        View::Node(_) => (&["charts.js"], &[]),
        View::Stack(_) | View::Service(_) | View::Nodes => (&[], &[]),
        View::Volumes => (&["objects.js"], &[]),
        View::Task(_) => (&["xterm.js", "xterm-fit.js", "logs.js", "terminal.js"], &["xterm.css"]),
    };

    let layout = Layout { title: &title, path: uri.path(), scripts, styles, ..Layout::default() };
    Ok(server.render_page(layout, &user, &headers, &main))
}

async fn service_tab(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let (name, tab) = page::service::parse_tab(uri.path()).ok_or_else(HttpError::not_found)?;
    let panels = page::service::panels(name, tab).ok_or_else(HttpError::not_found)?;
    let cache = server.0.live_views.cache();
    let _subscriber = cache.subscribe_when_ready().await;
    let header = page::service::header(&cache.read(), name, tab);

    let scripts = match tab {
        "/metrics" => &["charts.js"],
        "/settings" => &["stack.js"],
        _ => &["logs.js"],
    };
    let layout = Layout { title: name, path: uri.path(), scripts, ..Layout::default() };
    Ok(server.render_page(layout, &user, &headers, &maud::html! { (header) (panels) }))
}

async fn usage_page(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
) -> Response {
    let layout =
        Layout { title: "Usage", path: "/usage", scripts: &["charts.js"], ..Layout::default() };
    server.render_page(layout, &user, &headers, &page::usage_page())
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

fn last_event_id(headers: &HeaderMap) -> Option<&str> {
    headers.get("last-event-id")?.to_str().ok().filter(|id| !id.is_empty())
}

/// Streams events until the user's access is revoked.
fn sse_response(user: User, events: impl Stream<Item = Bytes> + Send + 'static) -> Response {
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
    fn open_terminal(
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

/// Form data of a service action.
#[derive(Deserialize)]
struct ActionForm {
    #[serde(default)]
    value: String,
}

async fn run_service_action(
    Changer(client): Changer,
    Path((name, action)): Path<(String, String)>,
    Form(form): Form<ActionForm>,
) -> Result<String, ChangeError> {
    let action = ServiceAction::parse(&action, &form.value)
        .map_err(|error| HttpError::invalid(error.to_string()))?;
    Ok(action.execute(&client, &name).await?)
}

async fn run_node_action(
    Changer(client): Changer,
    Path((id, action)): Path<(String, String)>,
) -> Result<String, ChangeError> {
    Ok(set_availability(&client, &id, &action).await?)
}

fn fragment_response(markup: maud::Html) -> Html<String> {
    Html(fill_times(&markup.into_string(), SystemTime::now()))
}

async fn panel_events(Extension(user): Extension<User>) -> Result<Html<String>, HttpError> {
    Ok(fragment_response(panel::history::events(&user.connection.client()).await?))
}

async fn panel_failures(
    Extension(user): Extension<User>,
    Query(query): Query<panel::history::FailureQuery>,
) -> Result<Html<String>, HttpError> {
    Ok(fragment_response(panel::history::failures(&user.connection.client(), query).await?))
}

async fn panel_usage(
    State(server): State<Server>,
    Extension(user): Extension<User>,
    Query(query): Query<panel::usage::UsageQuery>,
) -> Result<Html<String>, HttpError> {
    let response =
        panel::usage::render(&user.connection.client(), server.0.live_views.cache(), &query)
            .await?;
    Ok(fragment_response(response))
}

async fn panel_versions(
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<Html<String>, HttpError> {
    let client = user.connection.client();
    Ok(fragment_response(panel::versions(&client, name, &user.permissions).await?))
}

async fn panel_settings(
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<Html<String>, HttpError> {
    Ok(fragment_response(panel::settings(&user.connection.client(), name).await?))
}

async fn serve_asset(Path(name): Path<String>) -> Result<Response, HttpError> {
    let asset = ASSETS.iter().find(|asset| asset.name == name).ok_or_else(HttpError::not_found)?;

    let headers = [
        (CONTENT_TYPE, asset.content_type),
        (CACHE_CONTROL, "public, max-age=31536000, immutable"),
    ];
    let mut response = (headers, asset.data).into_response();
    if asset.is_gzip {
        response
            .headers_mut()
            .insert(CONTENT_ENCODING, axum::http::HeaderValue::from_static("gzip"));
    }
    Ok(response)
}

async fn not_found() -> Response {
    let text = "The requested page does not exist.";
    (StatusCode::NOT_FOUND, Html(page::message_page("Not found", text))).into_response()
}

#[cfg(test)]
mod tests;
