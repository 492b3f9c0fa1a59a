//! HTTP server of the web UI: its connections, and the router that joins the routes of all pages.

mod auth;
pub mod authenticator;
mod budget;
mod catalog;
mod change;
mod deploy;
mod error;
pub mod login;
mod objects;
mod panels;
mod stacks;
mod streams;
mod views;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use axum::extract::{Extension, Path};
use axum::http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Router, middleware};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use swarm_api::id::random_id;
use swarm_client::Connection;
use tokio::io::{AsyncRead, AsyncWrite};

use self::authenticator::Authenticator;
use self::error::HttpError;
use crate::asset::ASSETS;
use crate::cache::ClusterCache;
use crate::live::LiveViews;
use crate::page::{self, Layout};
use crate::session::{Permits, Sessions, User};
use crate::stack::deployer::Deployer;
use crate::view::format::fill_times;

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
            .merge(views::routes())
            .merge(panels::routes())
            .merge(streams::routes())
            .merge(stacks::routes())
            .merge(catalog::routes())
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

fn fragment_response(markup: maud::Html) -> Html<String> {
    Html(fill_times(&markup.into_string(), SystemTime::now()))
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
