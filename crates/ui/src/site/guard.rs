//! Looks at each request before anything else does: whether it is meant for this server, comes from its own pages, and whose it
//! is.

use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, COOKIE, HOST, HeaderName, ORIGIN, REFERRER_POLICY,
    UPGRADE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Response};
use http_body_util::BodyExt;

use super::refusal::Refusal;
use super::{Busy, Site};
use crate::page;
use crate::session::{Seat, User};
use crate::view::View;

/// Only what this server sends is run or loaded, and nobody frames its pages.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";
/// The same for the page with a terminal, whose program writes styles.
const POLICY_WITH_STYLES: &str = "default-src 'none'; script-src 'self'; \
    style-src 'self' 'unsafe-inline'; img-src 'self'; connect-src 'self'; form-action 'self'; \
    frame-ancestors 'none'; base-uri 'none'";
/// Has the key of the page. Pages of other sites cannot send it without being asked for it, which is never granted.
const OWN: &str = "x-swarm-page";

/// Refuses a request, or passes it on with its user.
pub async fn guard(State(site): State<Site>, mut request: Request, next: Next) -> Response {
    let mut answer = match site.judge(&mut request) {
        Ok(()) => admitted(&site, request, next).await,
        Err(Refusal(StatusCode::UNAUTHORIZED, _)) => site.ask_to_log_in(),
        Err(refusal) => refusal.into_response(),
    };
    let headers = answer.headers_mut();
    let fixed: [(HeaderName, &'static str); 4] = [
        (CACHE_CONTROL, "no-store"),
        (CONTENT_SECURITY_POLICY, POLICY),
        (REFERRER_POLICY, "same-origin"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    for (name, value) in fixed {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    answer
}

/// Answers a request that is let through. If somebody who is logged in has sent it, the connection counts as busy until he has
/// the whole answer, unless he has many of them.
async fn admitted(site: &Site, request: Request, next: Next) -> Response {
    let busy = request.extensions().get::<Busy>().cloned();
    let user = request.extensions().get::<User>();
    let seat = user.and_then(|user| site.0.seats.take(&user.name));
    let Some((busy, seat)) = busy.zip(seat) else { return next.run(request).await };
    busy.0.store(true, Ordering::Relaxed);
    let answer = next.run(request).await;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        return answer;
    }
    let answering = Answering { busy, _seat: seat };
    answer.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _until_sent = &answering;
            frame
        }))
    })
}

/// Says when it is dropped that nobody is being answered any more.
struct Answering {
    busy: Busy,
    _seat: Seat,
}

impl Drop for Answering {
    fn drop(&mut self) {
        self.busy.0.store(false, Ordering::Relaxed);
    }
}

/// Lets the page have styles of its own.
pub fn allow_styles(answer: &mut Response) {
    let policy = HeaderValue::from_static(POLICY_WITH_STYLES);
    answer.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
}

/// The key of a page that connects: browsers let it send no headers then.
fn key_in(query: Option<&str>) -> Option<&str> {
    query?.split('&').find_map(|pair| pair.strip_prefix("key="))
}

/// Returns whether the session cookie is enough to `GET` a path. Browsers send no page key when they navigate, so these pages
/// show the state of the cluster, but no specs, logs or audit events.
fn is_page(path: &str) -> bool {
    View::at(path).is_some() || ["/usage", "/deploy", "/live"].contains(&path)
}

/// The value of a cookie.
pub fn cookie(headers: &HeaderMap, name: &str) -> Option<String> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|all| all.split(';')).filter_map(|pair| pair.split_once('='));
    pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim().to_owned())
}

impl Site {
    /// The page for somebody whom nobody knows.
    pub fn ask_to_log_in(&self) -> Response {
        (StatusCode::UNAUTHORIZED, Html(page::login(self.0.door.is_some()))).into_response()
    }

    /// Returns whether a `Host` header names this server. With TLS, the names are those of the certificate.
    fn is_own_host(&self, host: &str) -> bool {
        let Some(door) = &self.0.door else {
            return self.0.hosts.iter().any(|known| known.eq_ignore_ascii_case(host));
        };
        let authority = host.parse::<Authority>().ok().filter(|_| !host.contains('@'));
        authority.is_some_and(|parsed| door.is_server_name(parsed.host().trim_matches(['[', ']'])))
    }

    fn judge(&self, request: &mut Request) -> Result<(), Refusal> {
        let refuse = |status, why: &str| Err(Refusal(status, why.to_owned()));
        let headers = request.headers();
        let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
        let authority = request.uri().authority().map(|authority| authority.as_str());
        let host = text(HOST).or(authority).unwrap_or_default();
        if !self.is_own_host(host) {
            return refuse(StatusCode::MISDIRECTED_REQUEST, "this server has another name");
        }
        let is_look = matches!(*request.method(), Method::GET | Method::HEAD);
        let is_own = text(ORIGIN)
            .and_then(|origin| origin.split_once("://"))
            .is_some_and(|(_, origin)| origin == host);
        let is_meant = is_own && headers.contains_key(OWN);
        if !is_look && !is_meant {
            return refuse(StatusCode::FORBIDDEN, "only pages of this server may do that");
        }
        if headers.contains_key(UPGRADE) && !is_own {
            return refuse(StatusCode::FORBIDDEN, "only pages of this server may connect");
        }
        let path = request.uri().path();
        if ["/login", "/login/challenge"].contains(&path) || path.starts_with("/assets/") {
            return Ok(());
        }
        let key = headers.get(OWN).and_then(|key| key.to_str().ok());
        let key = key.or_else(|| key_in(request.uri().query())).unwrap_or_default();
        let session = cookie(headers, &self.0.cookie);
        let Some(found) = session.and_then(|session| self.0.sessions.authenticate(&session, key))
        else {
            return refuse(StatusCode::UNAUTHORIZED, "log in first");
        };
        let is_page_load = is_look && !headers.contains_key(UPGRADE) && is_page(path);
        if !is_page_load && !found.has_page_key {
            return refuse(StatusCode::FORBIDDEN, "missing or invalid page key: log in at /login");
        }
        request.extensions_mut().insert(found.user);
        Ok(())
    }
}
