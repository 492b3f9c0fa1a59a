//! Sends the requests of `object_store`, which signs and retries them, with the shared HTTP client.

use futures::future::BoxFuture;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use swarm_http_client::{Body, Client, Error};

use crate::backup::store::MAX_READ_SIZE;

/// Connection to one S3 endpoint.
#[derive(Debug, Clone)]
pub struct Transport(pub Client);

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Transport {
    fn call<'a, 'future>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'a: 'future,
        Self: 'future,
    {
        let (parts, body) = request.into_parts();
        let body = match body.as_bytes() {
            Some(bytes) => Body::from(bytes.clone()),
            None => Body::stream(body),
        };
        let request = self.0.request(parts.method, parts.uri.to_string());
        let request = request.headers(parts.headers).body(body);

        Box::pin(async move {
            let response = request.send().await.map_err(classify)?.into_http(MAX_READ_SIZE);
            Ok(response.map(|body| HttpResponseBody::new(body.map_err(classify))))
        })
    }
}

/// Selects the kind of error, from which `object_store` decides whether to retry.
fn classify(error: Error) -> HttpError {
    let kind = match error {
        Error::Connect(_) | Error::Tls { .. } => HttpErrorKind::Connect,
        Error::Timeout => HttpErrorKind::Timeout,
        // This kind is retried for every method. All requests of a repository are idempotent.
        Error::Interrupted(_) => HttpErrorKind::Request,
        _ => HttpErrorKind::Unknown,
    };
    HttpError::new(kind, error)
}
