//! HTTP requests with a bounded duration and response size.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use parking_lot::Mutex;
use swarm_http_client::{Client, Follow, Options, Tls, retry_after};

use crate::AcmeError;

const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_RESPONSE_BYTES: u64 = 256 << 10;

/// Failure to obtain a response that the caller can interpret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransportError {
    #[error(transparent)]
    CreateClient(swarm_http_client::Error),
    #[error("request to {host} failed: {source}")]
    Send { host: String, source: swarm_http_client::Error },
    #[error("failed to read the response: {0}")]
    Read(#[source] swarm_http_client::Error),
    /// An error response that is not a problem document.
    #[error("the ACME server responded with {0}")]
    Status(StatusCode),
}

impl From<TransportError> for AcmeError {
    fn from(error: TransportError) -> Self {
        Self::server(error.to_string())
    }
}

/// Creates a client for the server at `url` that also trusts the certificates in `ca_pem`.
pub(crate) fn new_client(url: &str, ca_pem: &str) -> Result<Client, TransportError> {
    let options = Options {
        follow: Follow::Links,
        tls: Tls::trusting(ca_pem),
        https_only: url.starts_with("https:"),
        ..Options::default()
    };
    Client::new(url, options).map_err(TransportError::CreateClient)
}

/// Sends a request and reads its response.
pub(crate) async fn send(
    request: swarm_http_client::Request,
) -> Result<Response<Bytes>, TransportError> {
    let host = request.host().unwrap_or_else(|| "the server".into());
    let response = request.timeout(TIMEOUT).send().await;
    let response = response.map_err(|source| TransportError::Send { host, source })?;

    response.buffer(MAX_RESPONSE_BYTES).await.map_err(TransportError::Read)
}

/// Connection of `instant-acme` to one server. It records the status and Retry-After, which the
/// library's errors omit.
#[derive(Clone)]
pub(crate) struct Transport {
    pub client: Client,
    directory_url: String,
    /// The validated directory. The library would panic on an invalid URL in a directory that it
    /// fetched itself.
    directory: Bytes,
    last: Arc<Mutex<LastResponse>>,
}

/// Metadata of the response to the last request. Empty if there was no response.
#[derive(Default)]
struct LastResponse {
    status: Option<StatusCode>,
    retry_after: Option<Duration>,
}

impl Transport {
    pub fn new(client: Client, directory_url: String, directory: Bytes) -> Self {
        Self { client, directory_url, directory, last: Arc::default() }
    }

    /// Returns the delay that the last response requested.
    pub fn retry_after(&self) -> Option<Duration> {
        self.last.lock().retry_after
    }

    /// Returns the status of the last response.
    pub fn status(&self) -> Option<StatusCode> {
        self.last.lock().status
    }

    /// Returns whether the server accepted the last request.
    pub fn is_accepted(&self) -> bool {
        self.status().is_some_and(|status| status.is_success())
    }

    /// Converts the error of the last request.
    pub fn error(&self, error: instant_acme::Error) -> AcmeError {
        AcmeError { retry_after: self.retry_after(), ..error.into() }
    }

    /// Performs a request of the library, and records the metadata of the response.
    async fn exchange(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Result<Response<Bytes>, TransportError> {
        let (parts, body) = request.into_parts();
        if parts.uri == *self.directory_url.as_str() {
            return Ok(Response::new(self.directory.clone()));
        }

        let Ok(body) = body.collect().await;
        let request = self.client.request(parts.method, parts.uri.to_string());
        *self.last.lock() = LastResponse::default();
        let mut response = send(request.headers(parts.headers).body(body.to_bytes())).await?;
        let retry_after = retry_after(response.headers());
        *self.last.lock() = LastResponse { status: Some(response.status()), retry_after };

        // The library would overflow on a large value.
        response.headers_mut().remove(RETRY_AFTER);

        let content_type =
            response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let is_json = content_type.is_some_and(|content_type| content_type.contains("json"));
        if !response.status().is_success() && !is_json {
            return Err(TransportError::Status(response.status()));
        }

        Ok(response)
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let transport = self.clone();
        Box::pin(async move {
            match transport.exchange(request).await {
                Ok(response) => {
                    let (parts, body) = response.into_parts();
                    Ok(BytesResponse { parts, body: Box::new(body) })
                }
                Err(error) => Err(instant_acme::Error::Other(error.into())),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_server;

    #[tokio::test]
    async fn error_response_keeps_retry_after() {
        let url = test_server::start(|_, _| (503, "Retry-After: 90\r\n", "busy".into())).await;
        let client = new_client(&url, "").unwrap();
        let transport = Transport::new(client, "https://unused/".into(), Bytes::new());
        let request = Request::get(url).body(BodyWrapper::default()).unwrap();
        let error = transport.error(transport.request(request).await.err().unwrap());
        assert_eq!(error.message, "the ACME server responded with 503 Service Unavailable");
        assert_eq!((error.retry_after, error.ends_order), (Some(Duration::from_secs(90)), false));
    }

    #[tokio::test]
    async fn rejects_oversized_response() {
        let url =
            test_server::start(|_, _| (200, "", "x".repeat(MAX_RESPONSE_BYTES as usize + 1))).await;
        assert!(send(new_client(&url, "").unwrap().get(url)).await.is_err());
    }
}
