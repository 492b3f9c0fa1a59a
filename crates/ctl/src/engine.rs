//! Docker's Engine API of one node, as commands on containers and images use it: this node's, or another one's through a
//! manager.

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

/// Characters that stand for themselves in a path (RFC 3986, section 2.3).
const ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// What is sent with a request.
pub type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, io::Error>;

/// The engine of a node. Clones are the same one.
#[derive(Clone)]
pub struct Engine {
    client: Client,
    /// Id or name of the node. None is the one that `client` is connected to.
    node: Option<String>,
}

/// Why an engine has not done what it was asked for.
#[derive(Debug)]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
    /// That of a program that could not be run, as a shell has it.
    pub exit_code: Option<u8>,
}

impl Display for ApiError {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ApiError {}

impl ApiError {
    /// Because nothing has this name.
    pub fn not_found(message: String) -> Self {
        Self { status: StatusCode::NOT_FOUND, message, exit_code: None }
    }
}

/// Whether an engine has refused with this status.
pub fn has_status(error: &anyhow::Error, status: StatusCode) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|error| error.status == status)
}

/// The path of a call, of its parts and parameters.
pub fn path(segments: &[&str], parameters: &[(&str, &str)]) -> String {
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

/// No body.
pub fn empty_body() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// A body that comes piece by piece.
pub fn stream_body(stream_body: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Body {
    use futures::TryStreamExt;
    StreamBody::new(stream_body.map_ok(Frame::data)).boxed_unsync()
}

impl Engine {
    /// That of `node`, or of the connected one.
    pub fn new(client: &Client, node: Option<&str>) -> Self {
        Self { client: client.clone(), node: node.map(str::to_owned) }
    }

    /// Sends a request, and fails unless it is carried out.
    pub async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>> {
        let response = match self.client.send_engine_request(self.node.as_deref(), request).await {
            Ok(response) => response,
            Err(EngineError::Connect(status)) => return Err(self.client.explain(status).await),
            Err(error) => return Err(error.into()),
        };
        let status = response.status();
        if !status.is_client_error() && !status.is_server_error() {
            return Ok(response);
        }
        let body = read_json(response).await.unwrap_or_default();
        let message = match body["message"].as_str() {
            Some(message) => message.to_owned(),
            None => format!("the engine answered {status} without a reason"),
        };
        let exit_code = body["exitCode"].as_u64().and_then(|code| u8::try_from(code).ok());
        Err(ApiError { status, message, exit_code }.into())
    }

    /// Sends a request without a body. The answer may be a stream.
    pub async fn request(&self, method: Method, path: String) -> Result<Response<Incoming>> {
        let request = Request::builder().method(method).uri(path).header(HOST, "node");
        self.send(request.body(empty_body())?).await
    }

    /// What a path shows.
    pub async fn get(&self, path: String) -> Result<Value> {
        read_json(self.request(Method::GET, path).await?).await
    }

    /// Has the engine do something. Null if it tells nothing of it.
    pub async fn post(&self, path: String, body: &Value) -> Result<Value> {
        let bytes = Full::from(body.to_string()).map_err(|never| match never {}).boxed_unsync();
        let request = Request::post(path).header(HOST, "node");
        let request = request.header(CONTENT_TYPE, "application/json").body(bytes)?;
        read_json(self.send(request).await?).await
    }

    /// Opens a connection to the streams of a container or a command.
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
        Ok(TokioIo::new(upgraded.context("the engine opened no stream")?))
    }
}

/// The engine, or the way there, ended in the middle of an answer. What HTTP says of it helps nobody.
fn connection_lost<E>(_: E) -> anyhow::Error {
    anyhow::anyhow!("the connection to the node was lost")
}

/// The answer as a whole. Null if it is empty.
pub async fn read_json(response: Response<Incoming>) -> Result<Value> {
    let bytes = response.into_body().collect().await.map_err(connection_lost)?.to_bytes();
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(&bytes).context("the engine's answer is no JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_encodes_segments_and_parameters() {
        assert_eq!(path(&["containers", "web.1", "json"], &[]), "/containers/web.1/json");
        assert_eq!(
            path(&["containers", "a/../b?c"], &[("t", "5"), ("signal", "a&b")]),
            "/containers/a%2F..%2Fb%3Fc?t=5&signal=a%26b"
        );
    }
}
