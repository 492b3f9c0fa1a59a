//! The path of a request through the proxy: normalization, routing, middleware and the task.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, Guard};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::access_log::{AccessLog, Entry};
use crate::body::Body;
use crate::client::{ClientInfo, Scheme};
use crate::metrics::{RouteCounters, RouteLabels, RouteMetrics};
use crate::request::host::format_authority;
use crate::request::{Normalizer, path};
use crate::response;
use crate::routing::{NoRoute, Query};
use crate::site::Cookies;
use crate::snapshot::{Route, Snapshot};
use crate::upstream::Target;

/// The other end of an HTTP connection.
pub struct Peer {
    info: ClientInfo,
    /// The name that was requested with SNI.
    server_name: Option<String>,
    normalizer: Normalizer,
}

impl Peer {
    pub fn new(info: ClientInfo, local_address: SocketAddr, server_name: Option<String>) -> Self {
        Self { info, server_name, normalizer: Normalizer::new(info, local_address) }
    }
}

/// Decision on how to serve a request.
struct RequestPlan {
    client: ClientInfo,
    action: Action,
    log_entry: Option<Box<Entry>>,
}

enum Action {
    Forward(Arc<Route>),
    /// The proxy responds. The response is counted for the route, if there is one.
    Respond(Box<Response<Body>>, Option<Arc<Route>>),
}

impl Action {
    fn respond(response: Response<Body>) -> Self {
        Self::Respond(Box::new(response), None)
    }

    fn reject(status: StatusCode) -> Self {
        Self::respond(response::error(status))
    }

    fn route(&self) -> Option<&Route> {
        match self {
            Self::Forward(route) => Some(route.as_ref()),
            Self::Respond(_, route) => route.as_deref(),
        }
    }
}

/// Serves requests with the current configuration.
pub struct Handler {
    snapshot: ArcSwap<Snapshot>,
    access_log: AccessLog,
    /// Counters of the requests for which no route was selected.
    unrouted: RouteCounters,
}

impl Handler {
    pub fn new(access_log: AccessLog) -> Self {
        Self { snapshot: ArcSwap::default(), access_log, unrouted: RouteCounters::default() }
    }

    /// Returns the current configuration. It should not be held across an `await`.
    pub fn snapshot(&self) -> Guard<Arc<Snapshot>> {
        self.snapshot.load()
    }

    /// Replaces the configuration.
    pub fn replace(&self, snapshot: Snapshot) {
        self.snapshot.store(Arc::new(snapshot));
    }

    /// Returns the totals of the requests without a route, if there were any.
    pub fn unrouted_metrics(&self) -> Option<RouteMetrics> {
        self.unrouted.totals(&RouteLabels::default())
    }

    /// Returns the response to a request that exceeds a limit of the server.
    pub fn reject(&self, status: StatusCode) -> Response<Body> {
        self.unrouted.record(status, Duration::ZERO);
        response::error(status)
    }

    /// Returns the response to a request.
    pub async fn handle(&self, peer: &Peer, request: Request<Body>) -> Response<Body> {
        let start = Instant::now();
        let (request, RequestPlan { client, action, log_entry }) = self.plan(peer, request);

        let (response, route) = match action {
            Action::Respond(response, route) => (*response, route),
            Action::Forward(route) => {
                let response = match &route.chain {
                    None => send(Some(&route.target), request, client).await,
                    Some(chain) => {
                        let auth_target = route.auth_target.as_deref();
                        let target = Some(&route.target);
                        let authorize = move |_, request| send(auth_target, request, client);
                        let forward = move |request| send(target, request, client);
                        // Boxed to keep the future small for routes without middleware.
                        Box::pin(chain.run(request, client, authorize, forward)).await
                    }
                };
                (response, Some(route))
            }
        };

        let counters = route.as_ref().map_or(&self.unrouted, |route| &*route.counters);
        counters.record(response.status(), start.elapsed());
        match log_entry {
            Some(entry) => entry.finish(response),
            None => response,
        }
    }

    fn plan(&self, peer: &Peer, request: Request<Body>) -> (Request<Body>, RequestPlan) {
        let snapshot = self.snapshot();
        let (mut head, body) = request.into_parts();

        let (client, action) = if head.method == Method::CONNECT {
            (peer.info, Action::reject(StatusCode::METHOD_NOT_ALLOWED))
        } else if head.method == Method::OPTIONS && head.uri.path() == "*" {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            (peer.info, Action::respond(response))
        } else {
            let unmerged = head.uri.path().contains("//").then(|| head.uri.clone());
            match peer.normalizer.normalize(&mut head, &snapshot.trusted_proxies) {
                Ok((client, destination)) => {
                    // Browsers also send the cookies of sign-in to the open routes of a site.
                    if let Some(cookies) = Cookies::take(&mut head.headers) {
                        head.extensions.insert(cookies);
                    }
                    let host = &destination.host.name;
                    (client, select(&snapshot, peer, client, host, &mut head, unmerged))
                }
                Err(status) => (peer.info, Action::reject(status)),
            }
        };

        let request = Request::from_parts(head, body);

        let mut log_entry = None;
        if snapshot.has_access_log {
            let mut entry = self.access_log.start(&request, client);
            if let Some(route) = action.route() {
                entry.set_service(&route.service_name);
            }
            log_entry = Some(entry);
        }

        (request, RequestPlan { client, action, log_entry })
    }
}

/// Decides how to serve a normalized request. `unmerged` is its original URI, if that has repeated
/// slashes.
fn select(
    snapshot: &Snapshot,
    peer: &Peer,
    client: ClientInfo,
    host: &str,
    head: &mut Parts,
    unmerged: Option<Uri>,
) -> Action {
    let path = head.uri.path();
    if let Some(key_authorization) = snapshot.certificates.http_challenge(host, path) {
        return Action::respond(response::text(StatusCode::OK, key_authorization));
    }
    if is_misdirected(snapshot, peer, host) {
        return Action::reject(StatusCode::MISDIRECTED_REQUEST);
    }
    if let Some(response) = snapshot.gate.respond(head) {
        return Action::respond(response);
    }

    let schemes = [peer.info.scheme, client.scheme];
    let query = Query { host, path, headers: &head.headers, schemes };
    let route = match snapshot.routes.find(query) {
        Ok(route) => route,
        Err(NoRoute::NotFound) => return Action::reject(StatusCode::NOT_FOUND),
        Err(NoRoute::AmbiguousPath) => return Action::reject(StatusCode::BAD_REQUEST),
    };
    let Some(route) = snapshot.protected_paths.select(route, query).cloned() else {
        return Action::reject(StatusCode::FORBIDDEN);
    };

    if route.keeps_slashes
        && let Some(uri) = unmerged.and_then(|uri| restore_slashes(snapshot, &route, query, &uri))
    {
        head.uri = uri;
    }

    if route.redirects_to_https && client.scheme == Scheme::Http {
        let response = redirect_to_https(head, host, snapshot.https_port);
        Action::Respond(Box::new(response), Some(route))
    } else if route.is_passthrough {
        Action::reject(StatusCode::MISDIRECTED_REQUEST)
    } else {
        Action::Forward(route)
    }
}

/// Returns the normalized form of `original` with its repeated slashes, if that has the same route.
/// Otherwise `/admin//public` would reach a task's `/admin` through the route for `/admin/public`.
fn restore_slashes(
    snapshot: &Snapshot,
    route: &Arc<Route>,
    query: Query<'_>,
    original: &Uri,
) -> Option<Uri> {
    let mut target = path::normalize_keeping_slashes(original.path())?;
    let other = snapshot.routes.find(Query { path: &target, ..query }).ok()?;
    if !Arc::ptr_eq(route, other) {
        return None;
    }

    if let Some(query) = original.query() {
        target.extend(["?", query]);
    }
    Uri::try_from(target).ok()
}

/// Returns whether a new TLS connection to `host` would not get the certificate of this one (RFC
/// 9110, section 7.4).
fn is_misdirected(snapshot: &Snapshot, peer: &Peer, host: &str) -> bool {
    if peer.info.scheme == Scheme::Http {
        return false;
    }

    let has_other_certificate = peer.server_name.as_deref().is_some_and(|name| {
        name != host
            && !snapshot.certificates.are_shared(name, host)
            && !snapshot.trusted_proxies.contains(peer.info.address)
    });
    has_other_certificate || snapshot.routes.find_passthrough(host).is_some()
}

fn redirect_to_https(head: &Parts, host: &str, port: Option<u16>) -> Response<Body> {
    // Clients change other methods to GET after status 301.
    let status = match head.method {
        Method::GET | Method::HEAD => StatusCode::MOVED_PERMANENTLY,
        _ => StatusCode::PERMANENT_REDIRECT,
    };

    let target = head.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    match HeaderValue::try_from(format!("https://{}{target}", format_authority(host, port))) {
        Ok(location) => response::redirect(status, location),
        Err(_) => response::error(StatusCode::BAD_REQUEST),
    }
}

async fn send(
    target: Option<&Target>,
    request: Request<Body>,
    client: ClientInfo,
) -> Response<Body> {
    let Some(target) = target else { return response::error(StatusCode::SERVICE_UNAVAILABLE) };
    target.send(request, &client).await.unwrap_or_else(|error| {
        tracing::debug!(client = %client.address, %error, "failed to forward a request");
        error.response()
    })
}

/// Forwards a TLS connection to a task of a passthrough route.
pub async fn pass_through(
    route: &Route,
    client: ClientInfo,
    stream: impl AsyncRead + AsyncWrite + Unpin,
) {
    if route.chain.as_ref().is_some_and(|chain| !chain.admits(client.address)) {
        return;
    }

    let result = match route.target.connect().await {
        Ok(tunnel) => tunnel.run(stream).await,
        Err(error) => Err(std::io::Error::other(error)),
    };
    if let Err(error) = result {
        tracing::debug!(client = %client.address, %error, "passthrough connection failed");
    }
}
