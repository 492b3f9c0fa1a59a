//! Versions of the API: a request may name one in its path, `/v1.44/version`. All are answered in the same shape, that of
//! [`NEWEST`], which older clients read as well.

use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri};
use axum::response::{IntoResponse, Response};
use tower::ServiceExt;

use crate::error::Error;

/// Newest version. Later ones drop fields that tools of today still read.
pub const MAX_VERSION: Version = Version { major: 1, minor: 51 };
/// Oldest version: some tools ask for it whatever the daemon offers.
pub const MIN_VERSION: Version = Version { major: 1, minor: 24 };

/// The release of Docker's engine whose API this is. Tools compare it with the oldest one that they work with.
const ENGINE_VERSION: &str = "28.5.2";

/// Bytes of a refusal.
const MAX_ERROR_SIZE: usize = 4096;

/// How a daemon of our `version` is called where Docker's own would say its version.
pub fn server_version(version: &str) -> String {
    format!("{ENGINE_VERSION}+swarmd.{version}")
}

/// A version of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    major: u32,
    minor: u32,
}

impl Version {
    /// As in `1.42`.
    pub const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// What stands behind the version in a path, and the headers that every answer has.
#[derive(Clone)]
struct Versioned {
    routes: Router,
    headers: HeaderMap,
}

/// `routes` under paths with and without a version. Handlers find the [`Version`] among the request's extensions. `product`
/// is how the daemon calls itself.
pub fn router(routes: Router, product: &str) -> Router {
    let headers = [
        ("api-version", MAX_VERSION.to_string()),
        ("docker-experimental", "false".to_owned()),
        ("ostype", "linux".to_owned()),
        ("server", format!("Docker/{product} (linux)")),
    ];
    let header = |(name, value): (&'static str, String)| {
        // Versions are letters, digits and dots: none is left out.
        Some((HeaderName::from_static(name), HeaderValue::try_from(value).ok()?))
    };
    let headers = headers.into_iter().filter_map(header).collect();
    Router::new().fallback(dispatch).with_state(Versioned { routes, headers })
}

async fn dispatch(State(versioned): State<Versioned>, mut request: Request) -> Response {
    let mut response = match strip_version(&mut request) {
        Ok(()) => to_json_error(versioned.routes.oneshot(request).await.into_response()).await,
        Err(error) => error.into_response(),
    };
    response.headers_mut().extend(versioned.headers);
    response
}

/// A refusal in the form that clients read, also if it is the framework's own: that is plain text.
async fn to_json_error(response: Response) -> Response {
    let kind = response.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    if !response.status().is_client_error() || !kind.starts_with(b"text/plain") {
        return response;
    }
    let status = response.status();
    // Without its text, the status says enough.
    let text = to_bytes(response.into_body(), MAX_ERROR_SIZE).await.unwrap_or_default();
    Error::new(status, String::from_utf8_lossy(&text)).into_response()
}

/// Takes the version out of the request's path.
fn strip_version(request: &mut Request) -> Result<(), Error> {
    let uri = request.uri();
    let (version, path) = split_version(uri.path());
    if version > MAX_VERSION {
        return Err(Error::invalid(format!(
            "client version {version} is too new. Maximum supported API version is {MAX_VERSION}"
        )));
    }
    if version < MIN_VERSION {
        return Err(Error::invalid(format!(
            "client version {version} is too old. Minimum supported API version is {MIN_VERSION}, \
             please upgrade your client to a newer version"
        )));
    }
    let target = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    *request.uri_mut() =
        Uri::try_from(target).map_err(|error| Error::invalid(error.to_string()))?;
    request.extensions_mut().insert(version);
    Ok(())
}

/// The version that a path begins with, or the newest, and the path without it.
fn split_version(path: &str) -> (Version, &str) {
    let parse = || {
        let (version, rest) = path.strip_prefix("/v")?.split_once('/')?;
        let (major, minor) = version.split_once('.')?;
        let version = Version { major: major.parse().ok()?, minor: minor.parse().ok()? };
        Some((version, &path[path.len() - rest.len() - 1..]))
    };
    parse().unwrap_or((MAX_VERSION, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_prefix_is_optional() {
        assert_eq!(
            split_version("/v1.41/services/a"),
            (Version { major: 1, minor: 41 }, "/services/a")
        );
        for path in ["/services", "/volumes/v1", "/v1/x", "/v1.x/y", "/"] {
            assert_eq!(split_version(path), (MAX_VERSION, path));
        }
    }

    #[test]
    fn rejects_out_of_range_versions() {
        let error_for = |path: &str| {
            let mut request = Request::builder().uri(path).body(Default::default()).unwrap();
            strip_version(&mut request).unwrap_err().message
        };
        assert!(
            error_for("/v1.52/info")
                .contains("1.52 is too new. Maximum supported API version is 1.51")
        );
        assert!(
            error_for("/v1.23/info")
                .contains("1.23 is too old. Minimum supported API version is 1.24")
        );
    }
}
