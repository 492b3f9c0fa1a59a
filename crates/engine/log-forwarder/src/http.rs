//! HTTP receivers: Loki and OTLP collectors.

use std::io;

use swarm_api::LogExport;
use swarm_http_client::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use swarm_http_client::{Client, Options, ProxySettings, StatusCode, Tls};
use swarm_spec::log_driver::destination::Loki;

use crate::error::DeliveryError;
use crate::tls;

/// Maximum number of response bytes to read in order to reuse the connection.
const MAX_RESPONSE_SIZE: u64 = 64 << 10;
/// Statuses that are caused by the content of a batch. Any other failure may end, so it is retried.
const PERMANENT_STATUSES: [StatusCode; 3] =
    [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY];

/// A URL that accepts batches. Clones share their connections.
#[derive(Clone)]
pub struct Endpoint {
    client: Client,
    url: String,
    headers: HeaderMap,
}

impl Endpoint {
    /// Creates the endpoint of the `loki` driver. Performs blocking I/O.
    pub fn loki(loki: &Loki) -> Result<Self, DeliveryError> {
        let tenant = loki.tenant.as_deref().map(|tenant| ("x-scope-orgid", tenant));
        let headers = header_map("application/json", tenant)?;

        let mut options = client_options(tls::load(&loki.tls)?);
        if let Some(proxy) = &loki.proxy {
            options.proxies = ProxySettings::all(proxy);
        }

        // Loki's deprecated path expects a different JSON format.
        let url = loki.url.replace("/api/prom/push", "/loki/api/v1/push");
        Ok(Self { client: Client::new(&url, options)?, url, headers })
    }

    /// Creates the endpoint of the cluster's log export.
    pub fn otlp(export: &LogExport) -> Result<Self, DeliveryError> {
        let headers = export.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let headers = header_map("application/x-protobuf", headers)?;

        let url = export.url();
        let options = client_options(Tls::trusting(export.ca_pem.as_str()));
        Ok(Self { client: Client::new(&url, options)?, url, headers })
    }

    pub async fn post(&self, body: Vec<u8>) -> Result<(), DeliveryError> {
        let request = self.client.post(&self.url).headers(self.headers.clone());
        let response = request.body(body).send().await?;
        let status = response.status();

        // The status decides the result, even if the body cannot be read.
        let _ = response.bytes(MAX_RESPONSE_SIZE).await;

        match status {
            status if status.is_success() => Ok(()),
            status if PERMANENT_STATUSES.contains(&status) => Err(DeliveryError::Rejected(status)),
            status => Err(DeliveryError::Status(status)),
        }
    }
}

fn client_options(tls: Tls) -> Options {
    // Each delivery has a timeout, which the driver's options can raise.
    Options { tls, read_timeout: None, ..Options::default() }
}

fn header_map<'a>(
    content_type: &'static str,
    headers: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<HeaderMap, DeliveryError> {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        let mut value = HeaderValue::try_from(value).map_err(io::Error::other)?;
        value.set_sensitive(true);
        map.insert(HeaderName::try_from(name).map_err(io::Error::other)?, value);
    }
    map.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    Ok(map)
}
