//! Checks tickets, and sends browsers to the web UI and back.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use arc_swap::ArcSwapOption;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::header::{CACHE_CONTROL, HOST, LOCATION};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Response, StatusCode};
use parking_lot::RwLock;
use subtle::ConstantTimeEq;
use swarm_api::ingress::site::{
    EMAIL_HEADER, GROUPS_HEADER, HAND_OVER_PATH, SIGN_IN_PATH, SIGN_OUT_PATH, USER_HEADER,
};
use swarm_api::{SiteAuthority, SiteTicket};

use super::cookies::{self, Cookies};
use crate::body::Body;
use crate::response;

/// Number of verified tickets at which the cache is emptied.
const MAX_SESSIONS: usize = 4096;
/// Maximum size of the path and query to which a browser returns. The web UI limits its URLs.
const MAX_TARGET_BYTES: usize = 4096;

const UNAVAILABLE: &str = "503 Service Unavailable: nobody can sign in to this site now\n";
const INVALID_TICKET: &str = "403 Forbidden: this link is not valid. Open the site again.\n";
const NO_COOKIES: &str = "403 Forbidden: this site needs cookies. Allow them, and open it again.\n";

/// The state of sign-in, which outlives a configuration.
#[derive(Default)]
pub struct Gate {
    /// `None` while no route requires sign-in.
    checker: ArcSwapOption<Checker>,
}

struct Checker {
    authority: SiteAuthority,
    /// Keyed by the signed ticket, so that only its first request costs a signature check.
    sessions: RwLock<HashMap<Bytes, Arc<Session>>>,
}

/// A ticket with a valid signature, and the verifier that belongs to it.
pub(super) struct Session {
    pub ticket: SiteTicket,
    verifier: Bytes,
    /// The headers for the application.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl Gate {
    /// Replaces the key and the revocations.
    pub fn configure(&self, authority: Option<&SiteAuthority>) {
        let current = self.checker.load_full();
        if current.as_ref().map(|checker| &checker.authority) != authority {
            let checker = authority
                .cloned()
                .map(|authority| Arc::new(Checker { authority, sessions: RwLock::default() }));
            self.checker.store(checker);
        }
    }

    /// Returns the session of a request, if its ticket is current and belongs to its host and its
    /// browser.
    pub(super) fn session(&self, head: &Parts, cookies: &Cookies) -> Option<Arc<Session>> {
        let checker = self.checker.load();
        let checker = checker.as_deref()?;
        let session = checker.find_or_verify(cookies)?;

        let is_same_browser = bool::from(session.verifier[..].ct_eq(&cookies.verifier[..]));
        (is_same_browser && checker.accepts(&session.ticket, head)).then_some(session)
    }

    /// Returns whether a ticket has expired or been revoked since [`Self::session`] accepted it.
    pub(super) fn has_ended(&self, ticket: &SiteTicket) -> bool {
        self.checker.load().as_deref().is_some_and(|checker| !checker.is_current(ticket))
    }

    /// Returns the response to a request for one of the proxy's own paths.
    pub fn respond(&self, head: &Parts) -> Option<Response<Body>> {
        let path = head.uri.path();
        if path != SIGN_IN_PATH && path != SIGN_OUT_PATH {
            return None;
        }

        let checker = self.checker.load_full()?;
        let cookies = head.extensions.get::<Cookies>().cloned().unwrap_or_default();
        if path == SIGN_IN_PATH {
            return Some(checker.receive_ticket(head, &cookies));
        }

        let mut response = self.hand_over(head, &cookies, "/", "&sign_out=true");
        cookies::remove_ticket(response.headers_mut());
        Some(response)
    }

    /// Sends the browser to the web UI, from which it returns to `target` with a ticket.
    pub(super) fn hand_over(
        &self,
        head: &Parts,
        cookies: &Cookies,
        target: &str,
        options: &str,
    ) -> Response<Body> {
        let checker = self.checker.load_full();
        let authority = checker.as_ref().map(|checker| &checker.authority);
        let Some(SiteAuthority { ui_url, .. }) =
            authority.filter(|known| !known.ui_url.is_empty() && !known.public_key.is_empty())
        else {
            return response::text(StatusCode::SERVICE_UNAVAILABLE, UNAVAILABLE);
        };

        let mut response = Response::new(Body::empty());
        let challenge = cookies.prepare_challenge(response.headers_mut());
        let target = if target.len() <= MAX_TARGET_BYTES { target } else { "/" };
        let state = URL_SAFE_NO_PAD.encode(target);
        let query = format!("site={}&challenge={challenge}&state={state}{options}", host(head));
        redirect(response, format!("{ui_url}{HAND_OVER_PATH}?{query}").as_bytes())
    }
}

impl Checker {
    fn find_or_verify(&self, cookies: &Cookies) -> Option<Arc<Session>> {
        if let Some(session) = self.sessions.read().get(&cookies.ticket) {
            return Some(Arc::clone(session));
        }

        let ticket = swarm_site_ticket::verify(&self.authority.public_key, &cookies.ticket)?;
        if ticket.challenge != cookies::challenge(&cookies.verifier) {
            return None;
        }
        let headers = identity_headers(&ticket)?;
        let session = Arc::new(Session { ticket, verifier: cookies.verifier.clone(), headers });

        let mut sessions = self.sessions.write();
        if sessions.len() >= MAX_SESSIONS {
            sessions.clear();
        }
        sessions.insert(cookies.ticket.clone(), Arc::clone(&session));
        Some(session)
    }

    fn is_current(&self, ticket: &SiteTicket) -> bool {
        ticket.is_current(self.authority.generation(&ticket.person_id), SystemTime::now().into())
    }

    fn accepts(&self, ticket: &SiteTicket, head: &Parts) -> bool {
        head.headers.get(HOST).is_some_and(|host| host.as_bytes() == ticket.authority.as_bytes())
            && self.is_current(ticket)
    }

    /// Stores the ticket of the query in the cookie, and sends the browser to the page that it
    /// requested first.
    fn receive_ticket(&self, head: &Parts, cookies: &Cookies) -> Response<Body> {
        let signed = parameter(head, "ticket=");
        let ticket = swarm_site_ticket::verify(&self.authority.public_key, signed.as_bytes());
        let Some(ticket) = ticket.filter(|ticket| self.accepts(ticket, head)) else {
            return response::text(StatusCode::FORBIDDEN, INVALID_TICKET);
        };
        if cookies.verifier.is_empty() {
            return response::text(StatusCode::FORBIDDEN, NO_COOKIES);
        }

        // Of several tabs that start without a verifier, only the last keeps its own. The others
        // continue without their tickets, and start again if they need one.
        let mut response = Response::new(Body::empty());
        if ticket.challenge == cookies::challenge(&cookies.verifier) {
            cookies::set_ticket(response.headers_mut(), signed);
        }

        // After the host and a slash, no text leads to another site.
        let target = URL_SAFE_NO_PAD.decode(parameter(head, "state=")).unwrap_or_default();
        let path = target.strip_prefix(b"/").unwrap_or_default();
        redirect(response, &[format!("https://{}/", host(head)).as_bytes(), path].concat())
    }
}

/// Returns the headers that describe the holder of a ticket, or `None` if one of them is invalid.
fn identity_headers(ticket: &SiteTicket) -> Option<Vec<(HeaderName, HeaderValue)>> {
    let groups = ticket.groups.join(",");
    let mut headers = Vec::new();
    for (name, value) in
        [(USER_HEADER, &ticket.name), (GROUPS_HEADER, &groups), (EMAIL_HEADER, &ticket.email)]
    {
        if !value.is_empty() {
            let value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
            headers.push((HeaderName::from_static(name), value));
        }
    }
    Some(headers)
}

/// Returns the canonical host and port of a normalized request.
pub(super) fn host(head: &Parts) -> &str {
    head.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

/// Returns the value after `prefix` in the query. Values in Base64 need no decoding.
fn parameter<'a>(head: &'a Parts, prefix: &str) -> &'a str {
    let mut pairs = head.uri.query().unwrap_or_default().split('&');
    pairs.find_map(|pair| pair.strip_prefix(prefix)).unwrap_or_default()
}

/// Turns `response` into a redirect that no cache keeps.
fn redirect(mut response: Response<Body>, location: &[u8]) -> Response<Body> {
    let Ok(location) = HeaderValue::from_bytes(location) else {
        return response::error(StatusCode::BAD_REQUEST);
    };

    *response.status_mut() = StatusCode::FOUND;
    let headers = response.headers_mut();
    headers.insert(LOCATION, location);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
