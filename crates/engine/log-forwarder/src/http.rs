//! HTTP receivers: Loki and OTLP collectors.

use std::io;

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Proxy, StatusCode};
use swarm_api::LogExport;
use swarm_api::log_driver::destination::{Loki, Tls};

use crate::error::DeliveryError;
use crate::tls;

/// Maximum number of response bytes to read in order to reuse the connection.
const MAX_RESPONSE_SIZE: usize = 64 << 10;
/// Statuses that are caused by the content of a batch. Any other failure may end, so it is retried.
const PERMANENT_STATUSES: [StatusCode; 3] =
    [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY];

/// A URL that accepts batches. Clones share their connections.
#[derive(Clone)]
pub struct Endpoint {
    client: Client,
    url: String,
}

impl Endpoint {
    /// Creates the endpoint of the `loki` driver. Performs blocking I/O.
    pub fn loki(loki: &Loki) -> Result<Self, DeliveryError> {
        let tenant = loki.tenant.as_deref().map(|tenant| ("x-scope-orgid", tenant));
        let mut builder = builder(&loki.tls, "", "application/json", tenant)?;
        if let Some(proxy) = &loki.proxy {
            builder = builder.proxy(Proxy::all(proxy)?);
        }
        // Loki's deprecated path expects a different JSON format.
        let url = loki.url.replace("/api/prom/push", "/loki/api/v1/push");
        Ok(Self { client: builder.build()?, url })
    }

    /// Creates the endpoint of the cluster's log export. Performs blocking I/O.
    pub fn otlp(export: &LogExport) -> Result<Self, DeliveryError> {
        let headers = export.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let builder = builder(&Tls::default(), &export.ca_pem, "application/x-protobuf", headers)?;
        Ok(Self { client: builder.build()?, url: export.url() })
    }

    pub async fn post(&self, body: Vec<u8>) -> Result<(), DeliveryError> {
        let mut response = self.client.post(&self.url).body(body).send().await?;
        let mut size = 0;
        while let Ok(Some(chunk)) = response.chunk().await {
            size += chunk.len();
            if size > MAX_RESPONSE_SIZE {
                break;
            }
        }
        match response.status() {
            status if status.is_success() => Ok(()),
            status if PERMANENT_STATUSES.contains(&status) => Err(DeliveryError::Rejected(status)),
            status => Err(DeliveryError::Status(status)),
        }
    }
}

fn builder<'a>(
    tls: &Tls,
    ca_pem: &str,
    content_type: &'static str,
    headers: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<ClientBuilder, DeliveryError> {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        let mut value = HeaderValue::try_from(value).map_err(io::Error::other)?;
        value.set_sensitive(true);
        map.insert(HeaderName::try_from(name).map_err(io::Error::other)?, value);
    }
    map.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    // A redirect would send the credentials to another server.
    let builder = Client::builder().redirect(Policy::none()).default_headers(map);
    Ok(builder.tls_backend_preconfigured(tls::client_config(tls, ca_pem)?))
}
