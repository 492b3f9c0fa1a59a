//! Authentication by another service, with the protocol of Traefik's ForwardAuth.

use std::net::IpAddr;
use std::time::Duration;

use http::header::HOST;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use swarm_api::HttpForwardAuth;
use swarm_spec::route::middleware::parse_auth_address;
use tokio::time::timeout;

use super::error::StepError;
use super::headers;
use crate::body::Body;
use crate::response;

/// Maximum time until the response headers of the authentication service.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits for reading the unused body of a successful response, which allows its connection to be
/// reused.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(20);
const MAX_DRAIN_FRAMES: usize = 16;

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
const X_FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");

/// Headers that the authentication service does not receive.
const OMITTED_HEADERS: [&str; 11] = [
    // The request has no body and is not an upgrade.
    "connection",
    "content-length",
    "expect",
    "te",
    "transfer-encoding",
    "upgrade",
    // Authelia and authentik read these for other proxies. A client could use them to have another
    // URL authorized.
    "x-original-method",
    "x-original-uri",
    "x-original-url",
    "x-forwarded-prefix",
    "forwarded",
];

/// The service that authorizes requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthTarget {
    /// ID of the service.
    pub service_id: String,
    /// Container port, which serves HTTP/1.1.
    pub port: u16,
}

/// The forward authentication of one route.
pub struct ForwardAuth {
    target: AuthTarget,
    host: HeaderValue,
    uri: Uri,
    response_headers: Vec<HeaderName>,
}

impl ForwardAuth {
    pub(super) fn new(spec: &HttpForwardAuth) -> Result<Self, StepError> {
        let address = parse_auth_address(&spec.address)?;
        let port = u16::try_from(spec.port).unwrap_or(0);
        if port == 0 || spec.service_id.is_empty() {
            return Err(StepError::AuthService { host: address.host.to_owned() });
        }

        let slash = if address.target.starts_with('/') { "" } else { "/" };
        let names = spec.response_headers.iter().map(|name| headers::parse_name(name));
        Ok(Self {
            target: AuthTarget { service_id: spec.service_id.clone(), port },
            host: HeaderValue::from_str(address.authority).map_err(StepError::AuthHost)?,
            uri: Uri::try_from([slash, address.target].concat()).map_err(StepError::AuthPath)?,
            response_headers: names.collect::<Result<_, _>>()?,
        })
    }

    /// Asks the service whether to allow the request, and copies the identity headers if so.
    /// Otherwise, returns the response for the client, which is usually a redirect to a login page.
    pub async fn check<'a, A, AF>(
        &'a self,
        head: &mut Parts,
        client: IpAddr,
        send: A,
    ) -> Option<Response<Body>>
    where
        A: FnOnce(&'a AuthTarget, Request<Body>) -> AF,
        AF: Future<Output = Response<Body>>,
    {
        let Some(request) = self.request(head, client) else {
            return Some(response::error(StatusCode::BAD_REQUEST));
        };
        let Ok(response) = timeout(RESPONSE_TIMEOUT, send(&self.target, request)).await else {
            return Some(response::error(StatusCode::GATEWAY_TIMEOUT));
        };

        if response.status().is_informational() {
            return Some(response::error(StatusCode::BAD_GATEWAY));
        }
        if !response.status().is_success() {
            return Some(response);
        }

        let (grant, body) = response.into_parts();
        for name in &self.response_headers {
            headers::remove(&mut head.headers, name);
            for value in grant.headers.get_all(name) {
                head.headers.append(name, value.clone());
            }
        }

        // After a timeout, the connection is closed instead.
        let _ = timeout(DRAIN_TIMEOUT, drain(body)).await;
        None
    }

    /// Returns the request for the authentication service.
    fn request(&self, head: &Parts, client: IpAddr) -> Option<Request<Body>> {
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = self.uri.clone();

        let headers = request.headers_mut();
        headers.clone_from(&head.headers);
        for name in OMITTED_HEADERS {
            headers::remove(headers, &HeaderName::from_static(name));
        }
        headers::remove(headers, &X_FORWARDED_METHOD);
        headers::remove(headers, &X_FORWARDED_URI);

        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        headers.insert(X_FORWARDED_URI, HeaderValue::from_bytes(target.as_bytes()).ok()?);
        headers.insert(X_FORWARDED_METHOD, HeaderValue::from_str(head.method.as_str()).ok()?);

        // A trusted proxy may pass on its client's values, which would select the policy of another
        // host or network.
        headers.insert(X_FORWARDED_HOST, head.headers.get(HOST)?.clone());
        headers.insert(X_FORWARDED_FOR, HeaderValue::try_from(client.to_string()).ok()?);
        headers.insert(HOST, self.host.clone());
        Some(request)
    }
}

async fn drain(mut body: Body) {
    for _ in 0..MAX_DRAIN_FRAMES {
        if !matches!(body.frame().await, Some(Ok(_))) {
            break;
        }
    }
}
