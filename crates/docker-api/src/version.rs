//! API version negotiation. A request may specify a version in its path, as in `/v1.44/version`.
//! Handlers apply the changes of each version in which Docker has removed or renamed a field.

use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, LOCATION};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use tower::ServiceExt;

use crate::error::Error;

/// Maximum supported API version.
pub const MAX_VERSION: Version = Version { major: 1, minor: 54 };
/// The first version of Docker Engine 29, which removes many deprecated fields.
pub const DOCKER_29: Version = Version { major: 1, minor: 52 };
/// Version of a request that names none. Such a client cannot negotiate, so it keeps the fields that
/// [`DOCKER_29`] removes.
const DEFAULT_VERSION: Version = Version { major: 1, minor: 51 };
/// Minimum supported API version. Some tools request it regardless of the daemon's version.
pub const MIN_VERSION: Version = Version { major: 1, minor: 24 };

/// Docker Engine release that corresponds to this API version. Tools compare it with their minimum
/// supported release.
const ENGINE_VERSION: &str = "29.5.2";

/// Maximum size in bytes of a plain-text error body.
const MAX_ERROR_SIZE: usize = 4096;

/// Returns the version that is reported as the Docker Engine version, given the `swarmd` version.
pub fn server_version(version: &str) -> String {
    // cAdvisor disables its Docker support unless the string contains exactly one `X.Y.Z`.
    format!("{ENGINE_VERSION}+swarmd-{}", version.replace('.', "-"))
}

/// A Docker Engine API version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    major: u32,
    minor: u32,
}

impl Version {
    /// Creates a version such as `1.42`.
    pub const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// The unversioned routes and the headers that are added to every response.
#[derive(Clone)]
struct VersionedRouter {
    routes: Router,
    headers: HeaderMap,
}

/// Serves `routes` with and without a version prefix. Handlers can read the [`Version`] from the
/// request extensions. `product` is the version in the `Server` header.
pub fn router(routes: Router, product: &str, is_experimental: bool) -> Router {
    let values = [
        ("api-version", MAX_VERSION.to_string()),
        ("docker-experimental", is_experimental.to_string()),
        ("ostype", "linux".to_owned()),
        ("server", format!("Docker/{product} (linux)")),
    ];

    let mut headers = HeaderMap::new();
    for (name, value) in values {
        // Versions contain only letters, digits and dots, so no header is dropped.
        if let Ok(value) = HeaderValue::try_from(value) {
            headers.insert(HeaderName::from_static(name), value);
        }
    }

    Router::new().fallback(dispatch).with_state(VersionedRouter { routes, headers })
}

async fn dispatch(State(versioned): State<VersionedRouter>, mut request: Request) -> Response {
    let (version, _) = split_version(request.uri().path());
    let mut response = if let Some(location) = collapse_slashes(request.uri()) {
        (StatusCode::MOVED_PERMANENTLY, [(LOCATION, location)]).into_response()
    } else {
        match strip_version(&mut request) {
            Ok(()) => to_json_error(versioned.routes.oneshot(request).await.into_response()).await,
            // Clients that are this old do not understand JSON errors.
            Err(error) if version < MIN_VERSION => (error.status, error.message).into_response(),
            Err(error) => error.into_response(),
        }
    };

    response.headers_mut().extend(versioned.headers);
    response
}

/// Returns the redirect target for a path with repeated slashes. Clients produce such paths from
/// container names, which start with a slash.
fn collapse_slashes(uri: &Uri) -> Option<String> {
    if !uri.path().contains("//") {
        return None;
    }

    let segments: Vec<&str> = uri.path().split('/').filter(|part| !part.is_empty()).collect();
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Some(format!("/{}{query}", segments.join("/")))
}

/// Converts axum's plain-text rejections to the JSON error format that clients expect.
async fn to_json_error(response: Response) -> Response {
    let content_type = response.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    if !response.status().is_client_error() || !content_type.starts_with(b"text/plain") {
        return response;
    }

    let status = response.status();
    // If the body cannot be read, the status alone is sufficient.
    let text = to_bytes(response.into_body(), MAX_ERROR_SIZE).await.unwrap_or_default();
    Error::new(status, String::from_utf8_lossy(&text)).into_response()
}

/// Validates the version prefix and strips it from the request path.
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

    let target = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    *request.uri_mut() =
        Uri::try_from(target).map_err(|error| Error::invalid(error.to_string()))?;
    request.extensions_mut().insert(version);
    Ok(())
}

/// Splits a path into its version and the remainder. The default is [`DEFAULT_VERSION`].
fn split_version(path: &str) -> (Version, &str) {
    parse_version_prefix(path).unwrap_or((DEFAULT_VERSION, path))
}

/// Splits `/v1.44/info` into the version and `/info`.
fn parse_version_prefix(path: &str) -> Option<(Version, &str)> {
    let path = path.strip_prefix("/v")?;
    let (version, rest) = path.split_at(path.find('/')?);
    let (major, minor) = version.split_once('.')?;
    Some((Version { major: major.parse().ok()?, minor: minor.parse().ok()? }, rest))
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
            assert_eq!(split_version(path), (DEFAULT_VERSION, path));
        }
    }

    #[test]
    fn redirects_only_paths_with_repeated_slashes() {
        let target = |uri: &str| collapse_slashes(&uri.parse().unwrap());
        assert_eq!(target("/containers//web/json?size=1").unwrap(), "/containers/web/json?size=1");
        assert_eq!(target("/images/create?fromSrc=http://host"), None);
    }

    #[test]
    fn rejects_out_of_range_versions() {
        let error_for = |path: &str| {
            let mut request = Request::builder().uri(path).body(Default::default()).unwrap();
            strip_version(&mut request).unwrap_err().message
        };
        assert!(
            error_for("/v1.55/info")
                .contains("1.55 is too new. Maximum supported API version is 1.54")
        );
        assert!(
            error_for("/v1.23/info")
                .contains("1.23 is too old. Minimum supported API version is 1.24")
        );
    }
}
