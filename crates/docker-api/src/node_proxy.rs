//! What concerns the containers of tasks on other nodes is answered by those nodes, with all streams and terminals. Docker's own
//! daemon knows only the containers of its node.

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

/// Commands of other nodes whose place is remembered: clients ask for the exit code soon after the end.
const MAX_TRACKED_EXECS: usize = 4096;
/// Bytes of the answer that has the id of a command.
const MAX_EXEC_RESPONSE_SIZE: usize = 64 << 10;
/// What stands in the place of a container's name in paths that are about no single one.
const COLLECTION_ENDPOINTS: [&str; 3] = ["create", "json", "prune"];

/// Marks a forwarded request of a read-only client. The forwarding node connects with its own, full access.
pub const READ_ONLY_HEADER: &str = "x-swarm-read-only";

/// Marks requests that another node has passed on. They are answered here, whatever they are about.
#[derive(Debug, Clone, Copy)]
pub struct Forwarded;

/// Finds the nodes. Clones are the same one.
#[derive(Clone)]
pub struct NodeProxy {
    api: Api,
    /// Ids of commands, each with its node; the newest last.
    execs: Arc<Mutex<VecDeque<(String, String)>>>,
}

/// Answers a request here, or has the node answer that it concerns.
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
        Self { api, execs: Arc::default() }
    }

    /// The same for somebody else, who asks by `api`.
    pub fn with_api(&self, api: Api) -> Self {
        Self { api, ..self.clone() }
    }

    /// The other node that a request is for, if it is.
    async fn target_node(&self, uri: Uri) -> Option<String> {
        let mut parts = uri.path().trim_start_matches('/').split('/');
        let (kind, name) = (parts.next()?, parts.next()?);
        match kind {
            "exec" => {
                let execs = self.execs.lock();
                execs.iter().rev().find(|(id, _)| id == name).map(|(_, node)| node.clone())
            }
            "containers" if !COLLECTION_ENDPOINTS.contains(&name) => {
                if self.api.engine().inspect(name).is_ok() {
                    return None;
                }
                let reference = name.to_owned();
                let request = FindTaskContainerRequest { reference, container_only: true };
                // Nodes that are no managers know none of the others.
                let response =
                    self.api.client().engine_proxy().find_task_container(request).await.ok()?;
                Some(response.into_inner().node_id)
            }
            _ => None,
        }
    }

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
            Err(EngineError::Connect(status)) => return Err(self.api.explain(status).await),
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

    /// Notes where the command is that an answer tells of.
    async fn track_exec(&self, node: &str, response: Response) -> Result<Response> {
        let (head, body) = response.into_parts();
        let bad_gateway =
            |error: axum::Error| Error::new(StatusCode::BAD_GATEWAY, error.to_string());
        let body = to_bytes(body, MAX_EXEC_RESPONSE_SIZE).await.map_err(bad_gateway)?;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        if let Some(id) = json["Id"].as_str() {
            let mut execs = self.execs.lock();
            if execs.len() >= MAX_TRACKED_EXECS {
                execs.pop_front();
            }
            execs.push_back((id.to_owned(), node.to_owned()));
        }
        Ok(Response::from_parts(head, Body::from(body)))
    }
}

/// Passes bytes between a client and a node until both have ended, or one has gone.
async fn bridge_streams(client: OnUpgrade, node: OnUpgrade) {
    let (client, node) = match tokio::try_join!(client, node) {
        Ok(streams) => streams,
        Err(error) => return tracing::debug!(%error, "a stream to another node did not begin"),
    };
    let result = copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(node)).await;
    if let Err(error) = result {
        tracing::debug!(%error, "a stream to another node has ended early");
    }
}
