//! The step that admits a request to a route with sign-in.

use std::sync::Arc;

use http::header::{ORIGIN, UPGRADE};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderName, Method, Response, StatusCode};
use swarm_api::HttpSignIn;
use swarm_api::ingress::site::{IDENTITY_HEADERS, SIGN_OUT_PATH};

use super::gate::{self, Gate};
use super::{Access, Cookies};
use crate::body::Body;
use crate::middleware::headers;
use crate::response;

const SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

const NOT_SIGNED_IN: &str = "401 Unauthorized: open this site in a browser to sign in\n";
const CROSS_ORIGIN: &str = "403 Forbidden: the page of another site cannot send this request\n";

/// The sign-in of one route.
pub struct SignIn {
    rule: HttpSignIn,
    gate: Arc<Gate>,
    identity_headers: [HeaderName; IDENTITY_HEADERS.len()],
}

impl SignIn {
    pub fn new(rule: &HttpSignIn, gate: &Arc<Gate>) -> Self {
        let identity_headers = IDENTITY_HEADERS.map(HeaderName::from_static);
        Self { rule: rule.clone(), gate: Arc::clone(gate), identity_headers }
    }

    /// Sets the headers that name the person, or returns the rejection.
    pub fn check(&self, head: &mut Parts) -> Result<Access, Box<Response<Body>>> {
        let cookies = head.extensions.remove::<Cookies>().unwrap_or_default();
        let Some(session) = self.gate.session(head, &cookies) else {
            return Err(Box::new(self.ask_to_sign_in(head, &cookies)));
        };

        if !self.rule.admits(&session.ticket) {
            let text = format!(
                "403 Forbidden: {} may not open this page. To sign in again, open https://{}{}\n",
                session.ticket.name,
                gate::host(head),
                SIGN_OUT_PATH,
            );
            return Err(Box::new(response::text(StatusCode::FORBIDDEN, text)));
        }
        if !is_plain_read(head) && is_cross_origin(head) {
            return Err(Box::new(response::text(StatusCode::FORBIDDEN, CROSS_ORIGIN)));
        }

        for name in &self.identity_headers {
            headers::remove(&mut head.headers, name);
        }
        for (name, value) in &session.headers {
            head.headers.insert(name, value.clone());
        }

        let access = Access::new(Arc::clone(&self.gate), session);
        if head.headers.contains_key(UPGRADE) {
            head.extensions.insert(access.clone());
        }
        Ok(access)
    }

    /// Redirects only a request for a page. A script could not follow, and a form would lose its data.
    fn ask_to_sign_in(&self, head: &Parts, cookies: &Cookies) -> Response<Body> {
        let is_page = head.headers.get(SEC_FETCH_MODE).is_none_or(|mode| mode == "navigate");
        if !is_page || !is_plain_read(head) {
            return response::text(StatusCode::UNAUTHORIZED, NOT_SIGNED_IN);
        }

        let target = head.uri.path_and_query().map_or("/", PathAndQuery::as_str);
        self.gate.hand_over(head, cookies, target, "")
    }
}

fn is_plain_read(head: &Parts) -> bool {
    matches!(head.method, Method::GET | Method::HEAD) && !head.headers.contains_key(UPGRADE)
}

/// Returns whether the page of another origin has caused a request. Browsers send the cookies with
/// the forms and WebSockets of sibling hosts, which may belong to other stacks. The test is that of
/// <https://pkg.go.dev/net/http#CrossOriginProtection>.
fn is_cross_origin(head: &Parts) -> bool {
    if let Some(site) = head.headers.get(SEC_FETCH_SITE) {
        return site != "same-origin" && site != "none";
    }
    head.headers.get(ORIGIN).is_some_and(|origin| {
        origin.as_bytes().strip_prefix(b"https://") != Some(gate::host(head).as_bytes())
    })
}
