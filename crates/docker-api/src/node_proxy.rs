//! Proxies requests for task containers on other nodes, including streams and terminals. This is an extension: the
//! Docker daemon only serves local containers.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::HOST;
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use hyper::upgrade::{OnUpgrade, on};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::Value;
use swarm_api::FindTaskContainerRequest;
use swarm_client::engine::EngineError;
use tokio::io::copy_bidirectional;

use crate::access::Access;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::version::Version;

/// Maximum number of remote exec instances to track. Clients request the exit code shortly after the command exits.
const MAX_TRACKED_EXECS: usize = 4096;
/// Maximum size of an exec create response in bytes.
const MAX_EXEC_RESPONSE_SIZE: usize = 64 << 10;
/// Path segments under `/containers/` that are endpoints rather than container names.
const COLLECTION_ENDPOINTS: [&str; 3] = ["create", "json", "prune"];

/// Marks a forwarded request as read-only. Required because the forwarding node connects with full access.
pub const READ_ONLY_HEADER: &str = "x-swarm-read-only";

/// Request extension that marks a request forwarded by another node. Forwarded requests are always handled locally.
#[derive(Debug, Clone, Copy)]
pub struct Forwarded;

/// Routes container requests to the node that runs the container. Clones share the same state.
#[derive(Clone)]
pub struct NodeProxy {
    api: Api,
    /// Pairs of exec ID and node ID, oldest first.
    exec_nodes: Arc<Mutex<VecDeque<(String, String)>>>,
}

/// Middleware that handles a request locally or forwards it to the responsible node.
pub async fn proxy_request(
    State(proxy): State<NodeProxy>,
    request: Request,
    next: Next,
) -> Response {
    let is_forwarded = request.extensions().get::<Forwarded>().is_some();
    let node = if is_forwarded { None } else { proxy.target_node(request.uri().clone()).await };
    match node {
        None => next.run(request).await,
        Some(node) => proxy.forward(&node, request).await.unwrap_or_else(Error::into_response),
    }
}

impl NodeProxy {
    pub fn new(api: Api) -> Self {
        Self { api, exec_nodes: Arc::default() }
    }

    /// Returns a copy that forwards requests with the identity of `api`.
    pub fn with_api(&self, api: Api) -> Self {
        Self { api, ..self.clone() }
    }

    /// Returns the remote node responsible for `uri`, or `None` to handle the request locally.
    async fn target_node(&self, uri: Uri) -> Option<String> {
        let mut segments = uri.path().trim_start_matches('/').split('/');
        let (kind, name) = (segments.next()?, segments.next()?);
        match kind {
            "exec" => {
                let execs = self.exec_nodes.lock();
                execs.iter().rev().find(|(id, _)| id == name).map(|(_, node)| node.clone())
            }
            "containers" if !COLLECTION_ENDPOINTS.contains(&name) => {
                if self.api.engine().inspect(name).is_ok() {
                    return None;
                }
                let reference = name.to_owned();
                let request = FindTaskContainerRequest { reference, container_only: true };
                // Only managers can locate containers on other nodes.
                let response =
                    self.api.client().engine_proxy().find_task_container(request).await.ok()?;
                Some(response.into_inner().node_id)
            }
            _ => None,
        }
    }

    /// Sends the request to `node` and returns its response, bridging the connections if it is upgraded.
    async fn forward(&self, node: &str, mut request: Request) -> Result<Response> {
        let upgrade = request.extensions_mut().remove::<OnUpgrade>();
        let version = request.extensions().get::<Version>();
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let path = version.map_or_else(|| path.to_owned(), |version| format!("/v{version}{path}"));
        let creates_exec =
            *request.method() == Method::POST && request.uri().path().ends_with("/exec");
        *request.uri_mut() = Uri::try_from(path).map_err(|e| Error::invalid(e.to_string()))?;
        if request.extensions().get() == Some(&Access::ReadOnly) {
            request.headers_mut().insert(READ_ONLY_HEADER, HeaderValue::from_static("1"));
        }
        request.headers_mut().entry(HOST).or_insert(HeaderValue::from_static("node"));
        let mut response = match self.api.client().send_engine_request(Some(node), request).await {
            Ok(response) => response,
            Err(EngineError::Connect(status)) => return Err(self.api.convert_status(status).await),
            Err(error @ EngineError::ConnectionLost(_)) => {
                return Err(Error::new(StatusCode::BAD_GATEWAY, error.to_string()));
            }
        };
        if response.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some(upgrade) = upgrade
        {
            swarm_budget::spawn(bridge_streams(upgrade, on(&mut response)));
            return Ok(response.map(Body::new));
        }
        if creates_exec && response.status() == StatusCode::CREATED {
            return self.track_exec(node, response.map(Body::new)).await;
        }
        Ok(response.map(Body::new))
    }

    /// Records which node owns the exec instance in `response`.
    async fn track_exec(&self, node: &str, response: Response) -> Result<Response> {
        let (head, body) = response.into_parts();
        let bad_gateway =
            |error: axum::Error| Error::new(StatusCode::BAD_GATEWAY, error.to_string());
        let body = to_bytes(body, MAX_EXEC_RESPONSE_SIZE).await.map_err(bad_gateway)?;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        if let Some(id) = json["Id"].as_str() {
            let mut execs = self.exec_nodes.lock();
            if execs.len() >= MAX_TRACKED_EXECS {
                execs.pop_front();
            }
            execs.push_back((id.to_owned(), node.to_owned()));
        }
        Ok(Response::from_parts(head, Body::from(body)))
    }
}

/// Copies data between the client and the node until both sides close or either fails.
async fn bridge_streams(client: OnUpgrade, node: OnUpgrade) {
    let (client, node) = match tokio::try_join!(client, node) {
        Ok(streams) => streams,
        Err(error) => return tracing::debug!(%error, "failed to upgrade proxied connection"),
    };
    let result = copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(node)).await;
    if let Err(error) = result {
        tracing::debug!(%error, "proxied stream closed unexpectedly");
    }
}
