//! Outermost middleware: validates the `Host` and `Origin` headers and authenticates the user.

use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{
    AsHeaderName, CACHE_CONTROL, CONTENT_SECURITY_POLICY, COOKIE, HOST, HeaderName, ORIGIN,
    REFERRER_POLICY, UPGRADE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cookie::Cookie;
use http_body_util::BodyExt;

use super::error::HttpError;
use super::{BusyFlag, Server};
use crate::session::{Permit, User};
use crate::view::View;

/// Content Security Policy that allows only same-origin resources and forbids framing.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";
/// Policy for the terminal page, which also allows the inline styles that the terminal emulator
/// generates.
const CSP_INLINE_STYLES: &str = "default-src 'none'; script-src 'self'; \
    style-src 'self' 'unsafe-inline'; img-src 'self'; connect-src 'self'; form-action 'self'; \
    frame-ancestors 'none'; base-uri 'none'";
/// Header that contains the page key, which is the session's CSRF token. Cross-origin pages cannot
/// send it without a CORS preflight, which is never approved.
const PAGE_KEY_HEADER: &str = "x-swarm-page";

/// Rejects a request, or forwards it with its authenticated user.
pub async fn require_auth(
    State(server): State<Server>,
    mut request: Request,
    next: Next,
) -> Response {
    let authorized = server.authorize(&mut request);
    // Scripts show the response to a change as a message, so that response must not be a page.
    let is_change = request.method() == Method::POST;
    let mut response = match authorized {
        Ok(()) => run_authorized(&server, request, next).await,
        Err(HttpError(StatusCode::UNAUTHORIZED, _)) if !is_change => server.login_required().await,
        Err(HttpError(StatusCode::NOT_FOUND, _)) => super::not_found().await,
        Err(error) => error.into_response(),
    };

    let headers = response.headers_mut();
    let defaults: [(HeaderName, &'static str); 4] = [
        (CACHE_CONTROL, "no-store"),
        (CONTENT_SECURITY_POLICY, CSP),
        (REFERRER_POLICY, "same-origin"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    for (name, value) in defaults {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Runs an authorized request. For a logged-in user with an available permit, marks the connection
/// as busy until the response is sent.
async fn run_authorized(server: &Server, request: Request, next: Next) -> Response {
    let busy = request.extensions().get::<BusyFlag>().cloned();
    let user = request.extensions().get::<User>();
    let permit = user.and_then(|user| server.0.busy_permits.try_acquire(&user.name));
    let Some((busy, permit)) = busy.zip(permit) else { return next.run(request).await };

    busy.0.store(true, Ordering::Relaxed);
    let response = next.run(request).await;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return response;
    }

    let guard = BusyGuard { busy, _permit: permit };
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _until_sent = &guard;
            frame
        }))
    })
}

/// Marks the connection as idle on drop.
struct BusyGuard {
    busy: BusyFlag,
    _permit: Permit,
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.busy.0.store(false, Ordering::Relaxed);
    }
}

/// Allows inline styles in the response.
pub fn allow_inline_styles(response: &mut Response) {
    let policy = HeaderValue::from_static(CSP_INLINE_STYLES);
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
}

/// Extracts the page key from a query string. Browsers cannot set headers on WebSocket and
/// EventSource requests.
fn key_from_query(query: Option<&str>) -> Option<&str> {
    query?.split('&').find_map(|pair| pair.strip_prefix("key="))
}

/// Returns whether the session cookie is sufficient to `GET` a path. Browsers send no page key when
/// they navigate, so these pages show the cluster state, but no specs, logs or audit events.
fn allows_cookie_only(path: &str) -> bool {
    View::from_path(path).is_some()
        || super::objects::is_page(path)
        || super::stacks::is_page(path)
        || super::catalog::is_page(path)
        || ["/usage", "/live", "/users"].contains(&path)
}

/// Returns the value of a cookie.
pub fn cookie(headers: &HeaderMap, name: &str) -> Option<String> {
    let values = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut cookies = values.flat_map(Cookie::split_parse).flatten();
    cookies.find(|cookie| cookie.name() == name).map(|cookie| cookie.value().to_owned())
}

impl Server {
    /// Returns whether a `Host` header matches this server. With TLS, the certificate's names are
    /// used.
    fn is_allowed_host(&self, host: &str) -> bool {
        let Some(authenticator) = &self.0.authenticator else {
            return self.0.allowed_hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(host));
        };

        // `Authority` would accept and ignore user information, as in `evil@m1`.
        if host.contains('@') {
            return false;
        }
        let Ok(authority) = host.parse::<Authority>() else { return false };
        authenticator.is_server_name(authority.host().trim_matches(['[', ']']))
    }

    /// Applies the checks in order, and adds the user to the request unless its path is public.
    fn authorize(&self, request: &mut Request) -> Result<(), HttpError> {
        let headers = request.headers();
        let authority = request.uri().authority().map(|authority| authority.as_str());
        let host = header_text(headers, HOST).or(authority).unwrap_or_default();
        if !self.is_allowed_host(host) {
            return reject(StatusCode::MISDIRECTED_REQUEST, "invalid Host header");
        }

        let is_safe_method = matches!(*request.method(), Method::GET | Method::HEAD);
        let is_same_origin = header_text(headers, ORIGIN)
            .and_then(|origin| origin.split_once("://"))
            .is_some_and(|(_, origin)| origin == host);
        let passes_csrf_check = is_same_origin && headers.contains_key(PAGE_KEY_HEADER);
        if !is_safe_method && !passes_csrf_check {
            return reject(StatusCode::FORBIDDEN, "cross-origin requests are not allowed");
        }
        if headers.contains_key(UPGRADE) && !is_same_origin {
            return reject(StatusCode::FORBIDDEN, "cross-origin connections are not allowed");
        }

        let path = request.uri().path();
        if path == "/login" || path.starts_with("/login/") || path.starts_with("/assets/") {
            return Ok(());
        }

        let key = header_text(headers, PAGE_KEY_HEADER);
        let key = key.or_else(|| key_from_query(request.uri().query())).unwrap_or_default();
        let session = cookie(headers, &self.0.cookie_name);
        let Some(auth) = session.and_then(|session| self.0.sessions.authenticate(&session, key))
        else {
            if path == "/logout" {
                return Ok(());
            }
            let message = "your session has ended: reload the page to sign in again";
            return reject(StatusCode::UNAUTHORIZED, message);
        };

        let is_page_load =
            is_safe_method && !headers.contains_key(UPGRADE) && allows_cookie_only(path);
        if !is_page_load && !auth.has_page_key {
            // Someone has typed an address that is not that of a page.
            if header_text(headers, "sec-fetch-mode") == Some("navigate") {
                return Err(HttpError::not_found());
            }
            return reject(StatusCode::FORBIDDEN, "missing or invalid page key: log in at /login");
        }

        request.extensions_mut().insert(auth.user);
        Ok(())
    }
}

fn header_text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

fn reject(status: StatusCode, message: &str) -> Result<(), HttpError> {
    Err(HttpError(status, message.to_owned()))
}
