//! The server: who is let in, and what each address answers.

mod budget;
pub mod deploy;
pub mod door;
mod guard;
mod login;
mod refusal;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use axum::extract::{Extension, Form, Path, Query, Request, State, WebSocketUpgrade};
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
use swarm_api::LogSelector;
use swarm_api::id::random_id;
use tokio::io::{AsyncRead, AsyncWrite};

use self::deploy::{Deploy, Deployment};
use self::door::{Challenges, Door};
use self::refusal::Refusal;
use crate::action::{ServiceAction, set_availability};
use crate::asset::ASSETS;
use crate::line::Line;
use crate::live::Live;
use crate::mirror::Mirror;
use crate::page::{self, Frame};
use crate::session::{SEATS, Seats, Sessions, User};
use crate::terminal::{self, Place};
use crate::view::View;
use crate::view::words::tell_times;
use crate::{logs, panel};

/// A browser that sends no request for so long opens another connection when it has one.
const REQUEST_WITHIN: Duration = Duration::from_secs(300);

/// Largest request head. Browsers also send the cookies of other servers on the same host.
const MAX_HEADER_BYTES: usize = 32 << 10;

/// Where a browser is.
#[derive(Debug, Clone, Copy)]
struct Remote(Option<SocketAddr>);

/// Whether somebody who is logged in is being answered on a connection. Any other may have to make room.
#[derive(Debug, Clone, Default)]
pub struct Busy(pub Arc<AtomicBool>);

/// What a server is made of.
pub struct SiteConfig {
    /// By which the copy of the cluster is kept that all users see. Whoever may use the cluster may see it.
    pub line: Line,
    /// HOST:PORT by which browsers ask: somebody else may have given his own name to this address. With a `door`, the names
    /// of the certificate apply instead.
    pub hosts: Vec<String>,
    /// Deploys stacks, if that is offered.
    pub deploy: Option<Arc<dyn Deploy>>,
    /// Lets clients of the cluster in, where the pages are served over TLS.
    pub door: Option<Arc<dyn Door>>,
}

/// A server of pages. Clones are the same one.
#[derive(Clone)]
pub struct Site(Arc<Inner>);

struct Inner {
    live: Live,
    sessions: Sessions,
    challenges: Challenges,
    seats: Seats,
    /// Counted apart, because a connection that has become a terminal is the server's no longer.
    terminals: Seats,
    hosts: Vec<String>,
    deploy: Option<Arc<dyn Deploy>>,
    door: Option<Arc<dyn Door>>,
    /// Name of the cookie: browsers do not tell the servers of one host apart.
    cookie: String,
}

impl Site {
    /// Nothing is asked of the cluster before somebody looks.
    pub fn new(config: SiteConfig) -> Self {
        let live = Live::start(Mirror::start(config.line));
        let cookie = format!("swarm-{}", &random_id()[..8]);
        let SiteConfig { hosts, deploy, door, .. } = config;
        let (sessions, seats, terminals) = Default::default();
        let challenges = Challenges::new();
        Self(Arc::new(Inner {
            live,
            sessions,
            challenges,
            seats,
            terminals,
            hosts,
            deploy,
            door,
            cookie,
        }))
    }

    /// The path that lets `user` in, once and soon.
    pub fn invite(&self, user: User) -> String {
        format!("/login?key={}", self.0.sessions.invite(user))
    }

    /// Answers a browser on its connection, which comes `from` there, until it ends.
    pub async fn converse<S>(&self, stream: S, from: Option<SocketAddr>, busy: Busy)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let router = self.router().layer(Extension(Remote(from))).layer(Extension(busy));
        let serving = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_WITHIN)
            .max_buf_size(MAX_HEADER_BYTES)
            .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router))
            .with_upgrades();
        if let Err(error) = serving.await {
            tracing::debug!(%error, "the connection of a browser has ended");
        }
    }

    fn router(&self) -> Router {
        Router::new()
            .route("/", get(view))
            .route("/services", get(view))
            .route("/events", get(view))
            .route("/service/{name}", get(view))
            .route("/node/{id}", get(view))
            .route("/task/{id}", get(view))
            .route("/usage", get(usage))
            .route("/deploy", get(deploy_page).post(deploy_stack))
            .route("/live", get(live))
            .route("/log", get(log))
            .route("/terminal/{task}", get(open_terminal))
            .route("/service/{name}/{action}", post(change_service))
            .route("/node/{id}/{action}", post(change_node))
            .route("/panel/audit", get(panel_audit))
            .route("/panel/usage", get(panel_usage))
            .route("/panel/versions/{name}", get(panel_versions))
            .route("/panel/settings/{name}", get(panel_settings))
            .route("/login", get(login::with_token).post(login::with_signature))
            .route("/login/challenge", get(login::challenge))
            .route("/logout", post(login::log_out))
            .route("/assets/{name}", get(asset))
            .fallback(missing)
            .layer(middleware::from_fn(budget::enforce))
            .layer(middleware::from_fn_with_state(self.clone(), guard::guard))
            .with_state(self.clone())
    }

    fn page(
        &self,
        frame: Frame<'_>,
        user: &User,
        headers: &HeaderMap,
        main: &maud::Markup,
    ) -> Response {
        let name = self.0.live.mirror().read().name.clone();
        let cluster = if name.is_empty() { "swarm" } else { &name };
        let theme = guard::cookie(headers, "theme").unwrap_or_default();
        let frame = Frame { cluster, user: &user.name, theme: &theme, ..frame };
        Html(frame.around(main)).into_response()
    }
}

async fn view(
    State(site): State<Site>,
    Extension(user): Extension<User>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let view = View::at(uri.path()).ok_or_else(Refusal::missing)?;
    let (state, sheet) = site.0.live.sheet(&view).await;
    let title = view.title(&site.0.live.mirror().read());
    let main = page::live(&view, &title, &state, &sheet);
    let (scripts, styles): (&[&str], &[&str]) = match view {
        View::Map | View::Services | View::Events => (&["map.js"], &[]),
        View::Service(_) => (&["logs.js"], &[]),
        View::Node(_) => (&[], &[]),
        View::Task(_) => (&["xterm.js", "xterm-fit.js", "logs.js", "terminal.js"], &["xterm.css"]),
    };
    let frame = Frame { title: &title, path: uri.path(), scripts, styles, ..Frame::default() };
    let mut answer = site.page(frame, &user, &headers, &main);
    if matches!(view, View::Task(_)) {
        guard::allow_styles(&mut answer);
    }
    Ok(answer)
}

async fn usage(
    State(site): State<Site>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
) -> Response {
    let frame = Frame { title: "Usage", path: "/usage", ..Frame::default() };
    site.page(frame, &user, &headers, &page::usage())
}

async fn deploy_page(
    State(site): State<Site>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
) -> Response {
    let frame =
        Frame { title: "Deploy", path: "/deploy", scripts: &["deploy.js"], ..Frame::default() };
    site.page(frame, &user, &headers, &page::deploy(site.0.deploy.is_some()))
}

async fn deploy_stack(
    State(site): State<Site>,
    Form(deployment): Form<Deployment>,
) -> Result<String, Refusal> {
    let deploy = site.0.deploy.as_ref().ok_or_else(Refusal::missing)?;
    deploy.deploy(deployment).await.map_err(Refusal::wrong)
}

#[derive(Deserialize)]
struct Look {
    page: String,
    state: String,
}

/// Events with what changes on a page. A browser that connects again names the last one it has got.
async fn live(
    State(site): State<Site>,
    Extension(user): Extension<User>,
    Query(look): Query<Look>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let view = View::at(&look.page).ok_or_else(Refusal::missing)?;
    let state = last_event(&headers).unwrap_or(&look.state);
    Ok(events(user, site.0.live.events(&view, state)))
}

fn last_event(headers: &HeaderMap) -> Option<&str> {
    headers.get("last-event-id")?.to_str().ok().filter(|id| !id.is_empty())
}

/// Sends events for as long as the user may have them.
fn events(user: User, events: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    let events = events.take_until(Box::pin(user.refused())).map(Ok::<_, io::Error>);
    ([(CONTENT_TYPE, "text/event-stream")], Body::from_stream(events)).into_response()
}

#[derive(Deserialize)]
struct Logged {
    #[serde(default)]
    service: String,
    #[serde(default)]
    task: String,
    /// The last line that the page has, if it connects again.
    after: Option<i64>,
}

async fn log(
    State(site): State<Site>,
    Extension(user): Extension<User>,
    Query(of): Query<Logged>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let mut selector = LogSelector::default();
    {
        let cluster = site.0.live.mirror().read();
        match cluster.service(&of.service) {
            Some(service) => selector.service_ids.push(service.id.clone()),
            None if cluster.tasks.contains_key(&of.task) => selector.task_ids.push(of.task),
            None => return Err(Refusal::missing()),
        }
    }
    let after = last_event(&headers).and_then(|id| id.parse().ok()).or(of.after);
    let lines = logs::follow(&user.line.client(), selector, after).await?;
    Ok(events(user, lines))
}

async fn open_terminal(
    State(site): State<Site>,
    Extension(user): Extension<User>,
    Path(task): Path<String>,
    upgrade: WebSocketUpgrade,
) -> Result<Response, Refusal> {
    let Some(seat) = site.0.terminals.take(&user.name) else {
        let reason = format!("{SEATS} terminals are open in your name: close one first");
        return Ok(upgrade.on_upgrade(|socket| terminal::close(socket, reason)));
    };
    let place = {
        let cluster = site.0.live.mirror().read();
        let task = cluster.tasks.get(&task).ok_or_else(Refusal::missing)?;
        let container = task.status.as_ref().and_then(|status| status.container.as_ref());
        let container =
            container.ok_or_else(|| Refusal::wrong("it has no container yet".into()))?;
        let container_id = container.container_id.clone();
        Place { node_id: task.node_id.clone(), container_id }
    };
    let client = user.line.client();
    Ok(upgrade.on_upgrade(|socket| async move {
        tokio::select! {
            () = terminal::serve(socket, client, place) => {}
            () = user.refused() => {}
        }
        drop(seat);
    }))
}

/// What a form says besides its action.
#[derive(Deserialize)]
struct Wanted {
    #[serde(default)]
    value: String,
}

async fn change_service(
    Extension(user): Extension<User>,
    Path((name, action)): Path<(String, String)>,
    Form(wanted): Form<Wanted>,
) -> Result<String, Refusal> {
    let action = ServiceAction::read(&action, &wanted.value).map_err(Refusal::wrong)?;
    Ok(action.carry_out(&user.line.client(), &name).await?)
}

async fn change_node(
    Extension(user): Extension<User>,
    Path((id, action)): Path<(String, String)>,
) -> Result<String, Refusal> {
    Ok(set_availability(&user.line.client(), &id, &action).await?)
}

fn fragment(markup: maud::Markup) -> Html<String> {
    Html(tell_times(&markup.into_string(), SystemTime::now()))
}

async fn panel_audit(Extension(user): Extension<User>) -> Result<Html<String>, Refusal> {
    Ok(fragment(panel::audit(&user.line.client()).await?))
}

async fn panel_usage(
    State(site): State<Site>,
    Extension(user): Extension<User>,
    Query(of): Query<panel::Used>,
) -> Result<Html<String>, Refusal> {
    let answer = panel::usage(&user.line.client(), site.0.live.mirror(), &of).await?;
    Ok(fragment(answer))
}

async fn panel_versions(
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<Html<String>, Refusal> {
    Ok(fragment(panel::versions(&user.line.client(), name).await?))
}

async fn panel_settings(
    State(site): State<Site>,
    Extension(user): Extension<User>,
    Path(name): Path<String>,
) -> Result<Html<String>, Refusal> {
    Ok(fragment(panel::settings(&user.line.client(), site.0.live.mirror(), name).await?))
}

async fn asset(Path(name): Path<String>) -> Result<Response, Refusal> {
    let found = ASSETS.iter().find(|asset| asset.name == name).ok_or_else(Refusal::missing)?;
    let mut answer = (
        [(CONTENT_TYPE, found.kind), (CACHE_CONTROL, "public, max-age=31536000, immutable")],
        found.data,
    )
        .into_response();
    if found.is_gzip {
        answer.headers_mut().insert(CONTENT_ENCODING, axum::http::HeaderValue::from_static("gzip"));
    }
    Ok(answer)
}

async fn missing(_: Request) -> Response {
    let text = "There is nothing at this address.";
    (StatusCode::NOT_FOUND, Html(page::plain("Not found", text))).into_response()
}

#[cfg(test)]
mod tests;
