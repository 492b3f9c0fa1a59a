//! OCI distribution client for a single repository.
//!
//! Registries are untrusted, so responses are subject to size limits and timeouts. Credentials are
//! sent only to the registry and to the token service that it specifies. Another registry to which it
//! redirects is accessed anonymously.

mod access;
mod auth;
mod credential_helper;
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

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use swarm_http_client::header::{
    ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, HeaderMap, HeaderValue, RANGE,
};
use swarm_http_client::{
    Body, Client, Error as HttpError, Method, Request, Response, ResponseBody, StatusCode, Url,
};
use swarm_reference::ImageRef;

use self::access::Route;
pub use self::access::{InsecureRegistry, InvalidInsecureRegistry, RegistryAccess};
pub use self::auth::RegistryAuth;
use self::auth::{AuthError, Challenge, Scope};
pub use self::credential_helper::{CredentialHelper, InvalidCredentialHelper};
pub use self::mirror::{InvalidMirror, Mirror};
use self::retry::Retries;
use self::tls_error::TlsHints;
pub use self::trusted::{RegistryLookup, TrustedRegistries, TrustedRegistry};
use super::blobs::{MAX_BLOB_SIZE, verify_digest};
use super::digest;
use super::error::{ImageError, Limit, Result};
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
/// Longest outage that a pull tolerates before it has the manifest. A task's other sources are
/// tried only afterwards.
const MANIFEST_OUTAGE_TOLERANCE: Duration = Duration::from_secs(16);
/// Longest outage that the download of a blob tolerates. Docker's retries take 50 seconds.
const BLOB_OUTAGE_TOLERANCE: Duration = Duration::from_secs(60);
/// Accepted manifest media types, in order of preference.
const MANIFEST_MEDIA_TYPES: [&str; 4] =
    [OCI_MANIFEST, OCI_INDEX, DOCKER_MANIFEST, DOCKER_MANIFEST_LIST];

/// Registry client for a single repository.
pub(super) struct Registry {
    http: Client,
    /// Repository URL without a trailing slash.
    url: String,
    /// URL of the API's root, `/v2/`.
    base_url: String,
    reference: ImageRef,
    /// Current credentials. The lock is never held across an await.
    auth: Mutex<Option<RegistryAuth>>,
    /// Supplies credentials if there are none, or if the registry rejects them.
    credential_helper: Option<CredentialHelper>,
    /// Scope requested from the token service.
    scope: String,
    /// Cached `Authorization` header. The lock is never held across an await.
    authorization: Mutex<Option<HeaderValue>>,
    /// Whether the registry has sent any response.
    has_responded: AtomicBool,
    /// Whether a request has succeeded or has been challenged, or the root has been probed.
    knows_authentication: AtomicBool,
    /// Whether requests are retried during an outage, because no other source remains.
    waits_out_outages: bool,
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

        let registry = Self::with_route(route, access, reference, auth, response_timeout)?;
        Ok(Self { credential_helper: access.credential_helper(&reference.registry), ..registry })
    }

    /// Makes requests retry during a short outage, instead of failing after a few seconds.
    pub(super) fn waiting_out_outages(self) -> Self {
        Self { waits_out_outages: true, ..self }
    }

    /// Returns the longest outage that the download of a blob tolerates.
    pub(super) fn blob_outage_tolerance(&self) -> Duration {
        if self.waits_out_outages { BLOB_OUTAGE_TOLERANCE } else { Duration::ZERO }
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
            base_url: route.url(&reference.registry),
            reference: reference.clone(),
            auth: Mutex::new(auth),
            credential_helper: None,
            scope: format!("repository:{}:pull", reference.repository),
            authorization: Mutex::default(),
            has_responded: AtomicBool::new(false),
            knows_authentication: AtomicBool::new(false),
            waits_out_outages: false,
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

        let tolerance =
            if self.waits_out_outages { MANIFEST_OUTAGE_TOLERANCE } else { Duration::ZERO };
        let mut retries = Retries::new(tolerance);
        loop {
            match self.try_fetch_manifest(name, expected).await {
                Err(error) if self.may_recover_from(&error) => retries.wait(error).await?,
                result => return result,
            }
        }
    }

    /// Returns whether a retry may succeed.
    ///
    /// A registry that has never responded is probably unreachable from this node. That is common
    /// for images that exist only in the cluster, so it must fail immediately.
    fn may_recover_from(&self, error: &ImageError) -> bool {
        match error {
            ImageError::Unreachable { .. } => self.has_responded.load(Ordering::Relaxed),
            _ => error.is_transient(),
        }
    }

    /// Returns the digest of the reference's manifest or index from a HEAD request, which Docker
    /// Hub does not count as a pull. Returns `None` if only a GET request can tell: the header is
    /// optional, and the response to HEAD does not explain an error.
    pub(super) async fn head_manifest(&self) -> Result<Option<String>> {
        let ImageRef { digest: pinned, tag, .. } = &self.reference;
        let name = pinned.as_deref().or(tag.as_deref()).unwrap_or("latest");
        let request = self.http.request(Method::HEAD, format!("{}/manifests/{name}", self.url));
        let request = request.header(ACCEPT, MANIFEST_MEDIA_TYPES.join(", "));

        let response = match self.send(request.timeout(self.request_timeout)).await {
            Ok(response) => response,
            Err(error) if error.is_outage() && !self.may_recover_from(&error) => {
                return Err(error);
            }
            Err(_) => return Ok(None),
        };
        if pinned.is_some() {
            return Ok(pinned.clone());
        }

        let reported = header_text(response.headers(), "docker-content-digest");
        Ok(digest::hex_part(reported).is_ok().then(|| reported.to_owned()))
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
            return Err(ImageError::LimitExceeded { subject, limit: Limit::Bytes(MAX_JSON_SIZE) });
        };

        // The digest is computed from the content, because the registry's header is untrusted.
        let actual = digest::from_bytes(&bytes);
        if let Some(expected) = expected {
            verify_digest(&subject, expected, &actual)?;
        }
        Ok((bytes, actual))
    }

    /// Opens a blob at `offset`. URLs in the descriptor are ignored because they can point to
    /// arbitrary hosts.
    pub(super) async fn open_blob(&self, blob: &Descriptor, offset: u64) -> Result<BlobStream> {
        let url = format!("{}/blobs/{}", self.url, blob.digest);

        if offset > 0 {
            let request = self.http.get(&url).header(RANGE, format!("bytes={offset}-"));
            let response = self.exchange(request).await?;
            let status = response.status();
            let range = header_text(response.headers(), CONTENT_RANGE.as_str());
            let resumed = status == StatusCode::PARTIAL_CONTENT
                && range.starts_with(&format!("bytes {offset}-"));

            // Some proxies reject a range or send another one. The blob is then requested whole.
            let is_wrong_range = status == StatusCode::RANGE_NOT_SATISFIABLE
                || (status == StatusCode::PARTIAL_CONTENT && !resumed);
            if !is_wrong_range {
                return self.blob_stream(response, resumed).await;
            }
        }

        let response = self.exchange(self.http.get(&url)).await?;
        self.blob_stream(response, false).await
    }

    async fn blob_stream(&self, response: Response, resumed: bool) -> Result<BlobStream> {
        let status = response.status();
        if status.is_success() {
            return Ok(BlobStream { resumed, body: response.into_body(MAX_BLOB_SIZE) });
        }

        // These statuses of the storage concern neither the credentials nor the repository. A signed
        // URL may have expired, and the registry signs a new one for the next attempt.
        let is_unavailable = matches!(
            status,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND
        );
        if is_unavailable && !self.is_own_response(&response) {
            let host = response.url().host_str().unwrap_or_default();
            let reason = format!("its storage at {host} responded with status {}", status.as_u16());
            return Err(self.error(reason));
        }

        // The registry has served the manifest, so the repository and the tag exist.
        Err(match self.status_error(response).await {
            ImageError::NotInRegistry { .. } => {
                self.error("status 404: a blob of the image is missing".to_owned())
            }
            error => error,
        })
    }

    /// Returns the size in bytes of a blob whose descriptor omits it.
    pub(super) async fn blob_size(&self, digest: &str) -> Result<u64> {
        let url = format!("{}/blobs/{digest}", self.url);
        let head =
            || self.send(self.http.request(Method::HEAD, &url).timeout(self.request_timeout));
        let response = retry::while_busy(head).await?;

        let size = header_text(response.headers(), CONTENT_LENGTH.as_str()).parse();
        size.map_err(|_| self.error(format!("the size of blob {digest} is unknown")))
    }

    pub(super) fn is_cluster_registry(&self) -> bool {
        self.is_cluster_registry
    }

    pub(super) fn reference(&self) -> &ImageRef {
        &self.reference
    }

    /// Like [`Self::exchange`], but fails on a non-success status.
    async fn send(&self, request: Request) -> Result<Response> {
        let response = self.exchange(request).await?;
        if response.status().is_success() {
            Ok(response)
        } else {
            Err(self.status_error(response).await)
        }
    }

    /// Sends a request. If the registry denies it, repeats it with new credentials from the helper,
    /// because those that were stored with a service may have expired.
    async fn exchange(&self, request: Request) -> Result<Response> {
        let retry_request = self.credential_helper.as_ref().and_then(|_| request.try_clone());
        let had_credentials = self.auth.lock().is_some();
        let result = self.send_authorized(request).await;

        let is_denied = match &result {
            Ok(response) => {
                matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
                    && self.is_own_response(response)
            }
            Err(error) => matches!(error, ImageError::Unauthorized { .. }),
        };
        let Some(retry_request) = retry_request.filter(|_| is_denied && had_credentials) else {
            return result;
        };

        // Without stored credentials, `authenticate` gets new ones from the helper.
        *self.auth.lock() = None;
        *self.authorization.lock() = None;
        self.knows_authentication.store(false, Ordering::Relaxed);
        self.send_authorized(retry_request).await
    }

    /// Sends a request. If the registry redirects it to another registry that requires a token,
    /// repeats it there with an anonymous one. Vanity domains do that.
    async fn send_authorized(&self, request: Request) -> Result<Response> {
        let retry_request = request.try_clone();
        let response = self.send_to_registry(request).await?;
        let challenge = Challenge::of_redirect_target(&response);
        let (Some(request), Some(challenge)) = (retry_request, challenge) else {
            return Ok(response);
        };

        let result = auth::authorize(&self.http, &challenge, None, Scope::Challenged).await;
        let header = result.map_err(|error| self.auth_error(error))?;
        let request = request.readdress(response.url()).header(AUTHORIZATION, header);
        request.delegate_credentials().send().await.map_err(|error| self.transport_error(&error))
    }

    /// Sends a request. If the registry itself asks for credentials, authenticates and retries
    /// once; later requests reuse the authorization.
    async fn send_to_registry(&self, request: Request) -> Result<Response> {
        let retry_request = request.try_clone();
        let response = self.send_once(request).await?;

        // A request that cannot be cloned cannot be repeated after the authentication.
        let Some(retry_request) = retry_request else { return Ok(response) };
        let status = response.status();
        let mut challenge = Challenge::of_registry(&response);

        if challenge.is_some() || status.is_success() {
            self.knows_authentication.store(true, Ordering::Relaxed);
        } else if matches!(status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) {
            challenge = self.probe_for_challenge().await;
        }
        let Some(challenge) = challenge else { return Ok(response) };

        self.authenticate(&challenge).await?;
        self.send_once(retry_request).await
    }

    /// Returns the challenge for the API's root, unless the registry is known not to need this. Some
    /// registries send no other challenge, and hide their private repositories.
    async fn probe_for_challenge(&self) -> Option<Challenge> {
        if self.knows_authentication.swap(true, Ordering::Relaxed) {
            return None;
        }

        let request = self.http.get(&self.base_url).timeout(self.request_timeout);
        Challenge::of_registry(&request.send().await.ok()?)
    }

    /// Responds to a challenge, and stores the authorization for the following requests.
    async fn authenticate(&self, challenge: &Challenge) -> Result<()> {
        let mut auth = self.auth.lock().clone();
        if let Some(helper) = self.credential_helper.as_ref().filter(|_| auth.is_none()) {
            auth =
                helper.get().await.map_err(|error| self.unauthorized_error(error.to_string()))?;
            *self.auth.lock() = auth.clone();
        }

        let scope = Scope::Own(&self.scope);
        let result = auth::authorize(&self.http, challenge, auth.as_ref(), scope).await;
        *self.authorization.lock() = Some(result.map_err(|error| self.auth_error(error))?);
        Ok(())
    }

    fn auth_error(&self, error: AuthError) -> ImageError {
        match error {
            AuthError::Transport(error) => self.transport_error(&error),
            error if error.is_denied() => self.unauthorized_error(error.to_string()),
            error if error.is_temporary() => self.busy_error(format!("token service: {error}")),
            error => self.error(error.to_string()),
        }
    }

    async fn send_once(&self, request: Request) -> Result<Response> {
        let header = self.authorization.lock().clone();
        let request = match header {
            Some(header) => request.header(AUTHORIZATION, header),
            None => request,
        };

        let response = request.send().await.map_err(|error| self.transport_error(&error))?;
        self.has_responded.store(true, Ordering::Relaxed);
        Ok(response)
    }

    /// Returns whether the response is from the registry, and not from the target of a redirect.
    fn is_own_response(&self, response: &Response) -> bool {
        Url::parse(&self.base_url).is_ok_and(|url| url.origin() == response.url().origin())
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
                let reason = format!("rate limit exceeded: {}", error.description());
                ImageError::Busy { registry, reference, reason, retry_after }
            }
            _ if retry::is_temporary(status) => {
                let reason = format!("status {}: {}", status.as_u16(), error.description());
                ImageError::Busy { registry, reference, reason, retry_after }
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                self.unauthorized_error(error.description().to_owned())
            }

            // A missing blob means that the image is incomplete, not that it does not exist.
            StatusCode::NOT_FOUND if error.code != "BLOB_UNKNOWN" => {
                ImageError::NotInRegistry { registry, reference }
            }
            _ => self.error(format!("status {}: {}", status.as_u16(), error.description())),
        }
    }

    /// Converts a failed or incomplete request into an error.
    pub(super) fn transport_error(&self, error: &HttpError) -> ImageError {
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
        } else if matches!(error, HttpError::Interrupted(_)) {
            ImageError::Disconnected { registry, reference, reason }
        } else {
            ImageError::Registry { registry, reference, reason }
        }
    }

    /// Returns an [`ImageError::Busy`] for a failure that is probably temporary.
    fn busy_error(&self, reason: String) -> ImageError {
        ImageError::Busy {
            registry: self.reference.registry.clone(),
            reference: self.reference.familiar(),
            reason,
            retry_after: None,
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

/// Returns the value of a header, or an empty string if it is missing or not text.
fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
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
