//! HTTP requests with a bounded duration and response size.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use parking_lot::Mutex;
use reqwest::redirect::Policy;

use crate::AcmeError;

const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_RESPONSE_BYTES: usize = 256 << 10;

/// Creates a client that also trusts the certificates in `ca_pem`.
pub(crate) async fn new_client(ca_pem: &str, https_only: bool) -> Result<reqwest::Client, String> {
    let roots = reqwest::Certificate::from_pem_bundle(ca_pem.as_bytes());
    let builder = reqwest::Client::builder().redirect(Policy::none()).timeout(TIMEOUT);
    let builder = builder.user_agent("swarmd").https_only(https_only);
    let builder = builder.tls_certs_merge(roots.map_err(|error| root_cause(&error))?);
    // Building the client reads the certificates of the node.
    let client = tokio::task::spawn_blocking(|| builder.build()).await;
    client.map_err(|error| error.to_string())?.map_err(|error| root_cause(&error))
}

/// Sends a request and reads its response.
pub(crate) async fn send(request: reqwest::RequestBuilder) -> Result<Response<Bytes>, String> {
    let response = request.send().await.map_err(|error| {
        let host = error.url().map_or("the server", |url| url.authority());
        format!("request to {host} failed: {}", root_cause(&error))
    })?;
    let (parts, body) = Response::<reqwest::Body>::from(response).into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
    let body = body.map_err(|error| format!("failed to read the response: {error}"))?;
    Ok(Response::from_parts(parts, body.to_bytes()))
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes.last().unwrap_or(error).to_string()
}

/// Returns the delay in a Retry-After header, which contains seconds or a date.
pub(crate) fn retry_after(headers: &HeaderMap, now: Timestamp) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = value.parse::<u32>() {
        return Some(Duration::from_secs(seconds.into()));
    }
    let time = DateTimeParser::new().parse_timestamp(value).ok()?;
    Duration::try_from(time.duration_since(now)).ok()
}

/// Connection of `instant-acme` to one server. It records the status and Retry-After, which the library's errors omit.
#[derive(Clone)]
pub(crate) struct Transport {
    pub client: reqwest::Client,
    directory_url: String,
    /// The validated directory. The library would panic on an invalid URL in a directory that it fetched itself.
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
    pub fn new(client: reqwest::Client, directory_url: String, directory: Bytes) -> Self {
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

    async fn exchange(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Result<Response<Bytes>, String> {
        let (parts, body) = request.into_parts();
        if parts.uri == *self.directory_url.as_str() {
            return Ok(Response::new(self.directory.clone()));
        }
        let Ok(body) = body.collect().await;
        let request = self.client.request(parts.method, parts.uri.to_string());
        *self.last.lock() = LastResponse::default();
        let mut response = send(request.headers(parts.headers).body(body.to_bytes())).await?;
        let retry_after = retry_after(response.headers(), Timestamp::now());
        *self.last.lock() = LastResponse { status: Some(response.status()), retry_after };
        // The library would overflow on a large value.
        response.headers_mut().remove(RETRY_AFTER);
        let content_type = response.headers().get(CONTENT_TYPE).and_then(|v| v.to_str().ok());
        if !response.status().is_success() && !content_type.is_some_and(|t| t.contains("json")) {
            return Err(format!("the ACME server responded with {}", response.status()));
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
                Err(message) => Err(instant_acme::Error::Other(message.into())),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_server;

    #[test]
    fn retry_after_accepts_seconds_and_dates() {
        let now: Timestamp = "2027-01-01T00:00:00Z".parse().unwrap();
        let parse = |value: &str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            retry_after(&headers, now).map(|delay| delay.as_secs())
        };
        assert_eq!(parse("120"), Some(120));
        assert_eq!(parse("Fri, 01 Jan 2027 01:00:00 GMT"), Some(3600));
        assert_eq!(parse("Thu, 31 Dec 2026 01:00:00 GMT"), None);
        assert_eq!(parse("soon"), None);
    }

    #[tokio::test]
    async fn error_response_keeps_retry_after() {
        let url = test_server::start(|_, _| (503, "Retry-After: 90\r\n", "busy".into())).await;
        let client = new_client("", false).await.unwrap();
        let transport = Transport::new(client, "https://unused/".into(), Bytes::new());
        let request = Request::get(url).body(BodyWrapper::default()).unwrap();
        let error = transport.error(transport.request(request).await.err().unwrap());
        assert_eq!(error.message, "the ACME server responded with 503 Service Unavailable");
        assert_eq!((error.retry_after, error.ends_order), (Some(Duration::from_secs(90)), false));
    }

    #[tokio::test]
    async fn rejects_oversized_response() {
        let url = test_server::start(|_, _| (200, "", "x".repeat(MAX_RESPONSE_BYTES + 1))).await;
        assert!(send(new_client("", false).await.unwrap().get(url)).await.is_err());
    }
}
