//! Redirects by URL pattern.

use http::header::HOST;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use regex::bytes::Regex;
use swarm_api::HttpRedirect;
use swarm_api::route::middleware::compile_pattern;

use crate::body::Body;
use crate::client::Scheme;
use crate::response;

/// Maximum size of a location after the capture groups are inserted.
const MAX_LOCATION_BYTES: usize = 32 << 10;

/// The redirects of one route.
pub struct Redirects(Vec<Redirect>);

struct Redirect {
    pattern: Option<Regex>,
    location: String,
    is_permanent: bool,
}

impl Redirects {
    pub fn new(specs: &[HttpRedirect]) -> Result<Self, String> {
        let redirects = specs.iter().map(|spec| {
            let pattern = (!spec.pattern.is_empty()).then(|| compile_pattern(&spec.pattern));
            let (location, is_permanent) = (spec.location.clone(), spec.permanent);
            Ok(Redirect { pattern: pattern.transpose()?, location, is_permanent })
        });
        redirects.collect::<Result<_, String>>().map(Self)
    }

    /// Returns the response of the first redirect that matches and does not lead to the requested URL.
    pub fn check(&self, head: &Parts, scheme: Scheme) -> Option<Response<Body>> {
        if self.0.is_empty() {
            return None;
        }
        let host = head.headers.get(HOST).map_or(&[][..], HeaderValue::as_bytes);
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str()).as_bytes();
        let url = [scheme.as_str().as_bytes(), b"://", host, target].concat();
        self.0.iter().find_map(|redirect| {
            let location = redirect.location(&url, target)?;
            (location != url && location != target).then(|| redirect.respond(head, &location))
        })
    }
}

impl Redirect {
    fn location(&self, url: &[u8], target: &[u8]) -> Option<Vec<u8>> {
        let template = self.location.as_bytes();
        let Some(pattern) = &self.pattern else {
            let rest = self.location.split_once("://").map(|(_, rest)| rest);
            let is_origin = rest.is_some_and(|rest| !rest.contains(['/', '?', '#']));
            let keeps_target = is_origin && !template.starts_with(b"/");
            return Some(if keeps_target { [template, target].concat() } else { template.into() });
        };
        let mut location = Vec::new();
        pattern.captures(url)?.expand(template, &mut location);
        if template.starts_with(b"/") && !template.starts_with(b"//") {
            // Browsers read `//host` and `/\host` as another site, which a capture group must not be able to select.
            let slashes = location.iter().take_while(|byte| matches!(byte, b'/' | b'\\')).count();
            location.drain(1..slashes);
        }
        Some(location)
    }

    fn respond(&self, head: &Parts, location: &[u8]) -> Response<Body> {
        if location.len() > MAX_LOCATION_BYTES {
            return response::error(StatusCode::URI_TOO_LONG);
        }
        // After 301 and 302, clients may change the method to GET.
        let keeps_method = head.method != Method::GET && head.method != Method::HEAD;
        let status = match (self.is_permanent, keeps_method) {
            (true, false) => StatusCode::MOVED_PERMANENTLY,
            (true, true) => StatusCode::PERMANENT_REDIRECT,
            (false, false) => StatusCode::FOUND,
            (false, true) => StatusCode::TEMPORARY_REDIRECT,
        };
        match HeaderValue::from_bytes(location) {
            Ok(location) => response::redirect(status, location),
            Err(_) => response::error(StatusCode::BAD_REQUEST),
        }
    }
}
