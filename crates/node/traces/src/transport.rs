//! Sends the requests of the OTLP exporter with the shared HTTP client.

use std::time::Duration;

use futures::future::BoxFuture;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use swarm_http_client::{Client, Error, Options};

/// Timeout for an export request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a collector's response in bytes.
const MAX_RESPONSE_SIZE: u64 = 64 << 10;

/// Connection to one collector.
#[derive(Debug)]
pub struct Transport(Client);

impl Transport {
    pub fn new(collector_url: &str) -> Result<Self, Error> {
        Client::new(collector_url, Options::default()).map(Self)
    }
}

impl HttpClient for Transport {
    fn send_bytes<'a, 'future>(
        &'a self,
        request: Request<Bytes>,
    ) -> BoxFuture<'future, Result<Response<Bytes>, HttpError>>
    where
        'a: 'future,
        Self: 'future,
    {
        let (parts, body) = request.into_parts();
        let request = self.0.request(parts.method, parts.uri.to_string());
        let request = request.headers(parts.headers).body(body).timeout(TIMEOUT);

        Box::pin(async move { Ok(request.send().await?.buffer(MAX_RESPONSE_SIZE).await?) })
    }
}
