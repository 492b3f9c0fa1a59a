//! Redirects by URL pattern.

use std::sync::Arc;
use std::time::Duration;

use http::header::HOST;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use regex::bytes::Regex;
use regex_automata::nfa::thompson::{self, NFA};
use regex_automata::util::syntax;
use swarm_api::HttpRedirect;
use swarm_spec::route::middleware::compile_pattern;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::error::StepError;
use crate::body::Body;
use crate::client::Scheme;
use crate::response;

/// Maximum size of a location after the capture groups are inserted.
const MAX_LOCATION_BYTES: usize = 32 << 10;
/// Maximum work on a worker, which other routes share. Work is the length of the URL times
/// [`Redirects::work_per_byte`], and this much takes a few milliseconds in the worst case.
const MAX_INLINE_WORK: usize = 1 << 17;
/// Maximum work for one request. It allows 16 ordinary patterns for the longest URL.
const MAX_WORK: usize = 1 << 26;
/// Number of capture groups that cost as much to copy as one state costs to visit.
const GROUPS_PER_STEP: usize = 8;
/// Maximum time that a request waits for [`MatchThread`].
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// The permit for the one thread on which all routes run their expensive matches.
pub struct MatchThread(Arc<Semaphore>);

impl Default for MatchThread {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl MatchThread {
    /// Returns `None` if the thread remains busy.
    async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let permit =
            timeout(QUEUE_TIMEOUT, Arc::clone(&self.0).acquire_owned()).await.ok()?.ok()?;
        let task = spawn_blocking(move || {
            // The thread holds the permit, because it continues if the client disconnects.
            let _permit = permit;
            job()
        });
        task.await.ok()
    }
}

/// The redirects of one route.
pub struct Redirects {
    list: Arc<[Redirect]>,
    /// Upper bound for the steps that all patterns take per byte of the URL.
    work_per_byte: usize,
}

struct Redirect {
    pattern: Option<Regex>,
    location: String,
    is_permanent: bool,
}

impl Redirects {
    pub(super) fn new(specs: &[HttpRedirect]) -> Result<Self, StepError> {
        let mut list = Vec::new();
        for spec in specs {
            let pattern = match spec.pattern.as_str() {
                "" => None,
                text => Some(compile_pattern(text)?),
            };
            list.push(Redirect {
                pattern,
                location: spec.location.clone(),
                is_permanent: spec.permanent,
            });
        }

        let mut total_work = 0;
        for pattern in list.iter().flat_map(|redirect| &redirect.pattern) {
            total_work += work_per_byte(pattern)?;
        }

        Ok(Self { list: list.into(), work_per_byte: total_work })
    }

    /// Returns the response of the first redirect that matches and does not lead to the requested
    /// URL.
    pub async fn check(
        &self,
        thread: &MatchThread,
        head: &Parts,
        scheme: Scheme,
    ) -> Option<Response<Body>> {
        if self.list.is_empty() {
            return None;
        }

        let host = head.headers.get(HOST).map_or(&[][..], HeaderValue::as_bytes);
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str()).as_bytes();
        let url = [scheme.as_str().as_bytes(), b"://", host, target].concat();
        let target_start = url.len() - target.len();

        let work = self.work_per_byte.saturating_mul(url.len());
        let found = if work <= MAX_INLINE_WORK {
            find(&self.list, &url, target_start)
        } else if work <= MAX_WORK {
            let list = Arc::clone(&self.list);
            let Some(found) = thread.run(move || find(&list, &url, target_start)).await else {
                return Some(response::error(StatusCode::SERVICE_UNAVAILABLE));
            };
            found
        } else {
            return Some(response::error(StatusCode::URI_TOO_LONG));
        };

        found.map(|(index, location)| self.list[index].respond(head, &location))
    }
}

/// In the worst case, a search visits every state for each byte, and copies the capture groups each
/// time.
fn work_per_byte(pattern: &Regex) -> Result<usize, StepError> {
    let nfa = NFA::compiler()
        .syntax(syntax::Config::new().unicode(false).utf8(false))
        .configure(thompson::Config::new().utf8(false))
        .build(pattern.as_str())
        .map_err(|error| StepError::Automaton(Box::new(error)))?;
    Ok(nfa.states().len() * pattern.captures_len().div_ceil(GROUPS_PER_STEP))
}

/// Returns the index and the location of the redirect that applies to `url`.
fn find(list: &[Redirect], url: &[u8], target_start: usize) -> Option<(usize, Vec<u8>)> {
    let target = &url[target_start..];
    list.iter().enumerate().find_map(|(index, redirect)| {
        let location = redirect.location(url, target)?;
        (location != url && location != target).then_some((index, location))
    })
}

impl Redirect {
    /// Returns the location if the redirect matches `url`, whose path and query are `target`.
    fn location(&self, url: &[u8], target: &[u8]) -> Option<Vec<u8>> {
        let template = self.location.as_bytes();
        let Some(pattern) = &self.pattern else {
            // A location without a path, such as `https://example.com`, keeps the requested one.
            let rest = self.location.split_once("://").map(|(_, rest)| rest);
            let is_origin = rest.is_some_and(|rest| !rest.contains(['/', '?', '#']));
            let keeps_target = is_origin && !template.starts_with(b"/");
            return Some(if keeps_target { [template, target].concat() } else { template.into() });
        };

        let mut location = Vec::new();
        pattern.captures(url)?.expand(template, &mut location);
        if template.starts_with(b"/") && !template.starts_with(b"//") {
            // Browsers read `//host` and `/\host` as another site, which a capture group must not
            // be able to select.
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

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    async fn status(thread: &MatchThread, pattern: &str, path_len: usize) -> Option<u16> {
        let spec = HttpRedirect { pattern: pattern.into(), location: "/".into(), permanent: true };
        let request = Request::get(format!("/{}", "a".repeat(path_len))).body(()).unwrap();
        let redirects = Redirects::new(&[spec]).unwrap();
        let response = redirects.check(thread, &request.into_parts().0, Scheme::Http).await;
        response.map(|response| response.status().as_u16())
    }

    #[tokio::test(start_paused = true)]
    async fn expensive_matches_do_not_run_on_the_worker() {
        let (thread, ordinary) = (MatchThread::default(), "^http://[^/]*/(a.*)");
        let hostile = format!("({})*b", "(.?)".repeat(200));
        assert_eq!(status(&thread, ordinary, 60_000).await, Some(301));
        assert_eq!(status(&thread, &hostile, 60_000).await, Some(414));
        thread.0.forget_permits(1);
        assert_eq!(status(&thread, ordinary, 1000).await, Some(301));
        assert_eq!(status(&thread, &hostile, 100).await, Some(503));
    }
}
