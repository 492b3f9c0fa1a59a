//! Docker Engine API client for container and image commands. Targets the connected node, or another node through a manager.

pub mod archive;
mod fan_out;
pub mod json_progress;

use std::fmt::{Display, Formatter};
use std::io;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::Stream;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use swarm_client::engine::EngineError;

use crate::client::Client;

pub use fan_out::get_from_all_nodes;

/// Characters to percent-encode: all except the unreserved set (RFC 3986, section 2.3).
const ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Request body.
pub type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, io::Error>;

/// Client for the engine of one node. Clones refer to the same engine.
#[derive(Clone)]
pub struct Engine {
    client: Client,
    /// Node ID or name. `None` selects the node that `client` is connected to.
    node: Option<String>,
}

/// Error response from an engine.
#[derive(Debug)]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
    /// Shell-style exit code, if a command could not be executed.
    pub exit_code: Option<u8>,
}

impl Display for ApiError {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ApiError {}

impl ApiError {
    /// Creates a 404 error.
    pub fn not_found(message: String) -> Self {
        Self { status: StatusCode::NOT_FOUND, message, exit_code: None }
    }
}

/// Returns whether `error` is an [`ApiError`] with this status.
pub fn has_status(error: &anyhow::Error, status: StatusCode) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|error| error.status == status)
}

/// Builds a percent-encoded request path from segments and query parameters.
pub fn api_path(segments: &[&str], parameters: &[(&str, &str)]) -> String {
    let encode = |text| utf8_percent_encode(text, ENCODE_SET);
    let mut path = String::new();
    for segment in segments {
        path += &format!("/{}", encode(segment));
    }
    for (index, (name, value)) in parameters.iter().enumerate() {
        let separator = if index == 0 { '?' } else { '&' };
        path += &format!("{separator}{name}={}", encode(value));
    }
    path
}

/// Returns an empty request body.
pub fn empty_body() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// Wraps a stream of chunks as a request body.
pub fn stream_body(chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Body {
    use futures::TryStreamExt;
    StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync()
}

impl Engine {
    /// Creates a client for `node`, or for the connected node if `None`.
    pub fn new(client: &Client, node: Option<&str>) -> Self {
        Self { client: client.clone(), node: node.map(str::to_owned) }
    }

    /// Sends a request. Returns an [`ApiError`] for 4xx and 5xx responses.
    pub async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>> {
        let response = match self.client.send_engine_request(self.node.as_deref(), request).await {
            Ok(response) => response,
            Err(EngineError::Connect(status)) => {
                return Err(self.client.status_to_error(status).await);
            }
            Err(error) => return Err(error.into()),
        };
        let status = response.status();
        if !status.is_client_error() && !status.is_server_error() {
            return Ok(response);
        }
        let body = read_json(response).await.unwrap_or_default();
        let message = match body["message"].as_str() {
            Some(message) => message.to_owned(),
            None => format!("engine returned {status} without an error message"),
        };
        let exit_code = body["exitCode"].as_u64().and_then(|code| u8::try_from(code).ok());
        Err(ApiError { status, message, exit_code }.into())
    }

    /// Sends a request without a body and returns the response, which may be streamed.
    pub async fn request(&self, method: Method, path: String) -> Result<Response<Incoming>> {
        let request = Request::builder().method(method).uri(path).header(HOST, "node");
        self.send(request.body(empty_body())?).await
    }

    /// Sends a GET request and parses the JSON response.
    pub async fn get(&self, path: String) -> Result<Value> {
        read_json(self.request(Method::GET, path).await?).await
    }

    /// Sends a JSON POST request and parses the response. Returns null for an empty response.
    pub async fn post(&self, path: String, body: &Value) -> Result<Value> {
        let bytes = Full::from(body.to_string()).map_err(|never| match never {}).boxed_unsync();
        let request = Request::post(path).header(HOST, "node");
        let request = request.header(CONTENT_TYPE, "application/json").body(bytes)?;
        read_json(self.send(request).await?).await
    }

    /// Upgrades the connection to a raw stream, as used by attach and exec.
    pub async fn upgrade(&self, path: String, body: &Value) -> Result<TokioIo<Upgraded>> {
        let bytes = Full::from(body.to_string()).map_err(|never| match never {}).boxed_unsync();
        let request = Request::post(path)
            .header(HOST, "node")
            .header(CONTENT_TYPE, "application/json")
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "tcp")
            .body(bytes)?;
        let mut response = self.send(request).await?;
        let upgraded = hyper::upgrade::on(&mut response).await;
        Ok(TokioIo::new(upgraded.context("failed to upgrade the engine connection")?))
    }
}

/// Error for a response that was interrupted. The underlying HTTP error is not useful to users.
fn connection_lost<E>(_: E) -> anyhow::Error {
    anyhow::anyhow!("lost connection to the node")
}

/// Reads the entire response body as JSON. Returns null if the body is empty.
pub async fn read_json(response: Response<Incoming>) -> Result<Value> {
    let bytes = response.into_body().collect().await.map_err(connection_lost)?.to_bytes();
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(&bytes).context("invalid JSON in engine response")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_encodes_segments_and_parameters() {
        assert_eq!(api_path(&["containers", "web.1", "json"], &[]), "/containers/web.1/json");
        assert_eq!(
            api_path(&["containers", "a/../b?c"], &[("t", "5"), ("signal", "a&b")]),
            "/containers/a%2F..%2Fb%3Fc?t=5&signal=a%26b"
        );
    }
}
