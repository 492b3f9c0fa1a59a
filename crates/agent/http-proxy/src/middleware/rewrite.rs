//! Removal and addition of path prefixes.

use std::borrow::Cow;

use http::{HeaderName, HeaderValue, Request, Uri};
use percent_encoding::percent_decode_str;

use super::headers;
use crate::body::Body;

const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// The path changes of one route. Prefixes are stored without a trailing slash.
#[derive(Default)]
pub struct Rewrite {
    strip_prefixes: Vec<String>,
    add_prefix: String,
}

impl Rewrite {
    pub fn new(strip_prefixes: &[String], add_prefix: &str) -> Self {
        let strip_prefixes =
            strip_prefixes.iter().map(|prefix| prefix.trim_end_matches('/').to_owned()).collect();
        Self { strip_prefixes, add_prefix: add_prefix.trim_end_matches('/').to_owned() }
    }

    /// Changes the path of `request`. Returns `None` if the request must be rejected.
    pub fn apply(&self, request: &mut Request<Body>) -> Option<()> {
        let path = request.uri().path();
        let stripped = self.strip(path);
        if stripped.is_none() && self.add_prefix.is_empty() {
            return Some(());
        }

        let rest = stripped.map_or(path, |(_, rest)| rest);
        if has_parent_segment(rest) {
            return None;
        }

        let mut target = self.join(rest);
        if let Some(query) = request.uri().query() {
            target.extend(["?", query]);
        }
        let prefix = match stripped {
            Some((prefix, _)) if !prefix.is_empty() => Some(HeaderValue::from_str(prefix).ok()?),
            _ => None,
        };

        *request.uri_mut() = Uri::try_from(target).ok()?;
        if let Some(prefix) = prefix {
            headers::remove(request.headers_mut(), &X_FORWARDED_PREFIX);
            request.headers_mut().insert(X_FORWARDED_PREFIX, prefix);
        }
        Some(())
    }

    /// Returns the path that a task receives for `path`.
    pub fn forwarded_path<'a>(&self, path: &'a str) -> Cow<'a, str> {
        match self.strip(path) {
            Some((_, rest)) => self.join(rest).into(),
            None if self.add_prefix.is_empty() => path.into(),
            None => self.join(path).into(),
        }
    }

    /// A route can keep repeated slashes, which must not end up at the start of the path.
    fn join(&self, rest: &str) -> String {
        [self.add_prefix.as_str(), "/", rest.trim_start_matches('/')].concat()
    }

    /// Returns the first prefix that matches whole segments, and the remaining path. Stripping
    /// `/app` from `/appadmin` would bypass a route that protects `/app/admin`.
    fn strip<'a>(&'a self, path: &'a str) -> Option<(&'a str, &'a str)> {
        self.strip_prefixes.iter().find_map(|prefix| {
            let rest = path.strip_prefix(prefix.as_str())?;
            (rest.is_empty() || rest.starts_with('/')).then_some((prefix.as_str(), rest))
        })
    }
}

/// Returns whether some servers would read a segment of the normalized `path` as `..`, and thus
/// leave the added prefix.
fn has_parent_segment(path: &str) -> bool {
    let decoded: Cow<'_, [u8]> = percent_decode_str(path).into();
    let mut segments = decoded.split(|byte| matches!(byte, b'/' | b'\\'));
    segments.any(|segment| segment == b".." || segment.starts_with(b"..;"))
}
