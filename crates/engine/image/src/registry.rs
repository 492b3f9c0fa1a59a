//! OCI distribution client for a single repository.
//!
//! Registries are untrusted, so responses are subject to size limits and timeouts. Credentials are
//! sent only to the registry and to the token service that it specifies.

mod access;
mod auth;
mod mirror;
mod referrers;
mod response;
pub(super) mod retry;
mod tags;
#[cfg(test)]
mod tests;
mod tls_error;
mod trusted;
mod upload;

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use swarm_http_client::header::{ACCEPT, AUTHORIZATION, HeaderValue, RANGE};
use swarm_http_client::{
    Body, Client, Error as HttpError, Request, Response, ResponseBody, StatusCode,
};
use swarm_reference::ImageRef;

use self::access::Route;
pub use self::access::{InsecureRegistry, InvalidInsecureRegistry, RegistryAccess};
use self::auth::AuthError;
pub use self::auth::RegistryAuth;
pub use self::mirror::{InvalidMirror, Mirror};
use self::tls_error::TlsHints;
pub use self::trusted::{RegistryLookup, TrustedRegistries, TrustedRegistry};
use super::blobs::{MAX_BLOB_SIZE, verify_digest};
use super::digest;
use super::error::{ImageError, Result};
use super::json::MAX_JSON_SIZE;
use super::manifest::{DOCKER_MANIFEST, DOCKER_MANIFEST_LIST, Descriptor, OCI_INDEX, OCI_MANIFEST};

/// Docker Hub's host in image references.
const DOCKER_HUB: &str = "docker.io";
/// The host that serves the registry API of Docker Hub.
const DOCKER_HUB_API: &str = "registry-1.docker.io";
/// Maximum time to wait for data from a registry.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Total timeout for requests other than blob transfers, as a multiple of [`READ_TIMEOUT`].
/// Prevents a slow registry from stalling a pull.
const REQUEST_TIMEOUT_FACTOR: u32 = 4;
/// Accepted manifest media types, in order of preference.
const MANIFEST_MEDIA_TYPES: [&str; 4] =
    [OCI_MANIFEST, OCI_INDEX, DOCKER_MANIFEST, DOCKER_MANIFEST_LIST];

/// Registry client for a single repository.
pub(super) struct Registry {
    http: Client,
    /// Repository URL without a trailing slash.
    url: String,
    reference: ImageRef,
    auth: Option<RegistryAuth>,
    /// Scope requested from the token service.
    scope: String,
    /// Cached `Authorization` header. The lock is never held across an await.
    authorization: Mutex<Option<HeaderValue>>,
    request_timeout: Duration,
    tls_hints: TlsHints,
    /// Whether the registry is configured at runtime and reached over the cluster's networks.
    is_cluster_registry: bool,
}

/// Stream of blob content starting at an offset.
pub(super) struct BlobStream {
    /// Whether the registry honored the range request. If not, the stream contains the entire blob.
    pub resumed: bool,
    body: ResponseBody,
}

impl BlobStream {
    /// Converts the stream into the body of an upload.
    pub(super) fn into_body(self) -> Body {
        Body::stream(self.body)
    }

    /// Returns the next chunk, or `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, HttpError> {
        self.body.chunk().await
    }
}

impl Registry {
    /// Creates a pull client for the repository of `reference`. Requests fail if no data arrives
    /// within `response_timeout`.
    pub(super) async fn for_pull(
        access: &RegistryAccess,
        reference: &ImageRef,
        auth: Option<RegistryAuth>,
        response_timeout: Option<Duration>,
    ) -> Result<Self> {
        let timeout = response_timeout.unwrap_or(READ_TIMEOUT);
        let route = access.resolve_route(&reference.registry, timeout).await?;
        let auth = auth.or_else(|| access.default_credentials(&reference.registry));
        if auth.is_none() && access.trusted.find(&reference.registry).is_some() {
            return Err(ImageError::ManagersOnly {
                registry: reference.registry.clone(),
                reference: reference.familiar(),
            });
        }

        Self::with_route(route, access, reference, auth, response_timeout)
    }

    fn with_route(
        route: Route,
        access: &RegistryAccess,
        reference: &ImageRef,
        auth: Option<RegistryAuth>,
        response_timeout: Option<Duration>,
    ) -> Result<Self> {
        let response_timeout = response_timeout.unwrap_or(READ_TIMEOUT);
        let http = route
            .build_client(&reference.registry, response_timeout)
            .map_err(|error| registry_error(reference, error.to_string()))?;

        Ok(Self {
            http,
            url: format!("{}{}", route.url(&reference.registry), reference.repository),
            reference: reference.clone(),
            auth,
            scope: format!("repository:{}:pull", reference.repository),
            authorization: Mutex::default(),
            request_timeout: response_timeout * REQUEST_TIMEOUT_FACTOR,
            tls_hints: access.tls_hints(route.host(&reference.registry), &route),
            is_cluster_registry: access.trusted.find(&reference.registry).is_some(),
        })
    }

    /// Creates pull clients for the registry's mirrors and cache, and for the upstream registry,
    /// which alone receives `auth`.
    pub(super) async fn pull_sources(
        access: &RegistryAccess,
        reference: &ImageRef,
        auth: Option<RegistryAuth>,
        response_timeout: Option<Duration>,
    ) -> Result<(Vec<Self>, Self)> {
        let mirrors = Self::mirrors(access, reference, response_timeout).await?;
        Ok((mirrors, Self::for_pull(access, reference, auth, response_timeout).await?))
    }

    /// Creates pull clients for the registry's mirrors.
    pub(super) async fn mirrors(
        access: &RegistryAccess,
        reference: &ImageRef,
        response_timeout: Option<Duration>,
    ) -> Result<Vec<Self>> {
        let mut mirrors = Vec::new();
        for route in access.mirror_routes(&reference.registry).await? {
            mirrors.push(Self::with_route(route, access, reference, None, response_timeout)?);
        }

        if let Some(mut cache) = access.trusted.find_cache(&reference.registry) {
            let auth = cache.auth.take();
            let route = Route::trusted(cache);
            mirrors.push(Self::with_route(route, access, reference, auth, response_timeout)?);
        }

        Ok(mirrors)
    }

    /// Fetches the manifest or index identified by `digest`, or by the reference if `digest` is
    /// `None`. Returns the content and its digest.
    pub(super) async fn fetch_manifest(&self, digest: Option<&str>) -> Result<(Bytes, String)> {
        let expected = digest.or(self.reference.digest.as_deref());
        let name = expected.or(self.reference.tag.as_deref()).unwrap_or_default();
        retry::while_busy(|| self.try_fetch_manifest(name, expected)).await
    }

    /// Fetches the manifest or index with another tag than that of the reference. Returns the
    /// content and its digest.
    pub(super) async fn fetch_tagged_manifest(&self, tag: &str) -> Result<(Bytes, String)> {
        retry::while_busy(|| self.try_fetch_manifest(tag, None)).await
    }

    async fn try_fetch_manifest(
        &self,
        name: &str,
        expected: Option<&str>,
    ) -> Result<(Bytes, String)> {
        let request = self
            .http
            .get(format!("{}/manifests/{name}", self.url))
            .header(ACCEPT, MANIFEST_MEDIA_TYPES.join(", "))
            .timeout(self.request_timeout);
        let response = self.send(request).await?;

        let subject = format!("manifest for {}", self.reference.familiar());
        let Some(bytes) = self.read_body(response, MAX_JSON_SIZE).await? else {
            return Err(ImageError::LimitExceeded { subject, limit: MAX_JSON_SIZE });
        };

        let actual = digest::from_bytes(&bytes);
        if let Some(expected) = expected {
            verify_digest(&subject, expected, &actual)?;
        }
        Ok((bytes, actual))
    }

    /// Opens a blob at `offset`. URLs in the descriptor are ignored because they can point to
    /// arbitrary hosts.
    pub(super) async fn open_blob(&self, blob: &Descriptor, offset: u64) -> Result<BlobStream> {
        let mut request = self.http.get(format!("{}/blobs/{}", self.url, blob.digest));
        if offset > 0 {
            request = request.header(RANGE, format!("bytes={offset}-"));
        }

        let response = self.send(request).await?;
        let resumed = response.status() == StatusCode::PARTIAL_CONTENT;
        Ok(BlobStream { resumed, body: response.into_body(MAX_BLOB_SIZE) })
    }

    pub(super) fn is_cluster_registry(&self) -> bool {
        self.is_cluster_registry
    }

    pub(super) fn reference(&self) -> &ImageRef {
        &self.reference
    }

    /// Sends a request and fails on a non-success status. If the registry itself asks for
    /// credentials, authenticates and retries once; later requests reuse the authorization.
    async fn send(&self, request: Request) -> Result<Response> {
        let retry_request = request.try_clone();
        let mut response = self.send_once(request).await?;
        if response.is_challenge()
            && let Some(retry_request) = retry_request
        {
            let auth = self.auth.as_ref();
            let result = auth::authorize(&self.http, response.headers(), auth, &self.scope).await;
            let header = result.map_err(|error| match error {
                AuthError::Transport(error) => self.transport_error(&error),
                error if error.is_denied() => self.unauthorized_error(error.to_string()),
                error => self.error(error.to_string()),
            })?;
            *self.authorization.lock() = Some(header);
            response = self.send_once(retry_request).await?;
        }

        if response.status().is_success() {
            Ok(response)
        } else {
            Err(self.status_error(response).await)
        }
    }

    async fn send_once(&self, request: Request) -> Result<Response> {
        let header = self.authorization.lock().clone();
        let request = match header {
            Some(header) => request.header(AUTHORIZATION, header),
            None => request,
        };
        request.send().await.map_err(|error| self.transport_error(&error))
    }

    /// Reads the body of a response. Returns `None` if it exceeds `limit` bytes.
    async fn read_body(&self, response: Response, limit: u64) -> Result<Option<Bytes>> {
        match response.bytes(limit).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(HttpError::TooLarge { .. }) => Ok(None),
            Err(error) => Err(self.transport_error(&error)),
        }
    }

    /// Converts a non-success response into an error.
    async fn status_error(&self, response: Response) -> ImageError {
        let status = response.status();
        let retry_after = swarm_http_client::retry_after(response.headers());
        let error = response::read_error(response).await;

        let registry = self.reference.registry.clone();
        let reference = self.reference.familiar();
        match status {
            StatusCode::TOO_MANY_REQUESTS => {
                let reason = format!("rate limit exceeded: {}", error.description);
                ImageError::Busy { registry, reference, reason, retry_after }
            }
            StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT => {
                let reason = format!("status {}: {}", status.as_u16(), error.description);
                ImageError::Busy { registry, reference, reason, retry_after }
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                self.unauthorized_error(error.description)
            }
            StatusCode::NOT_FOUND if error.code != "BLOB_UNKNOWN" => {
                ImageError::NotInRegistry { registry, reference }
            }
            _ => self.error(format!("status {}: {}", status.as_u16(), error.description)),
        }
    }

    /// Converts a failed or incomplete request into an error.
    fn transport_error(&self, error: &HttpError) -> ImageError {
        let registry = self.reference.registry.clone();
        let reference = self.reference.familiar();

        if matches!(error, HttpError::Timeout) {
            return ImageError::Timeout { registry, reference };
        }

        if let Some(reason) = self.tls_hints.explain(error) {
            return ImageError::Untrusted { reference, reason };
        }

        let reason = error.to_string();
        if error.is_connect() && self.is_cluster_registry {
            // Retryable: on a node that has just joined, the cluster networks may not be ready yet.
            let reason = format!("not reachable from this node: {reason}");
            ImageError::Busy { registry, reference, reason, retry_after: None }
        } else if error.is_connect() {
            ImageError::Unreachable { registry, reference, reason }
        } else {
            ImageError::Registry { registry, reference, reason }
        }
    }

    fn unauthorized_error(&self, reason: String) -> ImageError {
        ImageError::Unauthorized {
            registry: self.reference.registry.clone(),
            reference: self.reference.familiar(),
            reason,
        }
    }

    /// Returns an [`ImageError::Registry`] for this registry and reference.
    pub(super) fn error(&self, reason: String) -> ImageError {
        registry_error(&self.reference, reason)
    }
}

fn registry_error(reference: &ImageRef, reason: String) -> ImageError {
    ImageError::Registry {
        registry: reference.registry.clone(),
        reference: reference.familiar(),
        reason,
    }
}

/// Verifies credentials against the registry (`host[:port]`).
pub(super) async fn log_in(
    access: &RegistryAccess,
    registry: &str,
    auth: &RegistryAuth,
) -> Result<()> {
    let route = access.resolve_route(registry, READ_TIMEOUT).await?;
    let result = async {
        let http = route.build_client(registry, READ_TIMEOUT).map_err(AuthError::Transport)?;
        auth::verify_credentials(&http, &route.url(registry), auth).await
    };

    result.await.map_err(|error| {
        let reason = match error {
            AuthError::Transport(error) => access
                .tls_hints(registry, &route)
                .explain(&error)
                .unwrap_or_else(|| error.to_string()),
            error => error.to_string(),
        };
        ImageError::Login { registry: registry.to_owned(), reason }
    })
}
