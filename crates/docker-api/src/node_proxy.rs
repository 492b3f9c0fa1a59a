//! Proxies requests for task containers on other nodes, including streams and terminals. This is an
//! extension: the Docker daemon only serves local containers.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::HOST;
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::Response;
use hyper::upgrade::{OnUpgrade, on};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use swarm_client::engine::TunnelError;
use swarm_docker_types::response::IdResponse;
use swarm_rpc::FindTaskContainerRequest;
use tokio::io::copy_bidirectional;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::route::{Forwarding, Match};
use crate::version::Version;

/// Maximum number of remote exec instances to track. Clients request the exit code shortly after
/// the command exits.
const MAX_TRACKED_EXECS: usize = 4096;
/// Maximum size of an exec create response in bytes.
const MAX_EXEC_RESPONSE_SIZE: usize = 64 << 10;

/// Marks a forwarded request as read-only. Required because the forwarding node connects with full
/// access.
pub const READ_ONLY_HEADER: &str = "x-swarm-read-only";

/// Request extension that marks a request forwarded by another node. Forwarded requests are always
/// handled locally.
#[derive(Debug, Clone, Copy)]
pub struct Forwarded;

/// Routes container requests to the node that runs the container. Clones share the same state.
#[derive(Clone, Default)]
pub struct NodeProxy {
    /// Pairs of exec ID and node ID, oldest first.
    exec_nodes: Arc<Mutex<VecDeque<(String, String)>>>,
}

impl NodeProxy {
    /// Returns the remote node responsible for a request, or `None` to handle it locally.
    pub async fn target_node(&self, api: &Api, matched: &Match) -> Option<String> {
        match matched.forwarding() {
            Forwarding::Local => None,
            Forwarding::ExecNode => {
                let execs = self.exec_nodes.lock();
                execs.iter().rev().find(|(id, _)| *id == matched.name).map(|(_, node)| node.clone())
            }
            Forwarding::ContainerNode | Forwarding::NewExecNode => {
                // A container name may have a leading slash, and a link is named `CONTAINER/ALIAS`.
                let reference = matched.name.split('/').find(|part| !part.is_empty())?.to_owned();
                if api.engine().inspect(&reference).is_ok() {
                    return None;
                }

                let request = FindTaskContainerRequest { reference, container_only: true };
                // Only managers can locate containers on other nodes.
                let response =
                    api.client().engine_proxy().find_task_container(request).await.ok()?;
                Some(response.into_inner().node_id)
            }
        }
    }

    /// Sends the request to `node` and returns its response, bridging the connections if it is
    /// upgraded.
    pub async fn forward(
        &self,
        api: &Api,
        node: &str,
        matched: &Match,
        mut request: Request,
    ) -> Result<Response> {
        let upgrade = request.extensions_mut().remove::<OnUpgrade>();

        // The version prefix was removed before the request was matched.
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let path = match request.extensions().get::<Version>() {
            Some(version) => format!("/v{version}{path}"),
            None => path.to_owned(),
        };
        *request.uri_mut() =
            Uri::try_from(path).map_err(|error| Error::invalid(error.to_string()))?;

        if api.is_read_only() {
            request.headers_mut().insert(READ_ONLY_HEADER, HeaderValue::from_static("1"));
        }
        request.headers_mut().entry(HOST).or_insert(HeaderValue::from_static("node"));

        let mut response = match api.client().send_engine_request(Some(node), request).await {
            Ok(response) => response,
            Err(TunnelError::Connect(status)) => return Err(api.convert_status(status).await),
            Err(error @ TunnelError::ConnectionLost(_)) => {
                return Err(Error::new(StatusCode::BAD_GATEWAY, error.to_string()));
            }
        };

        if response.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some(upgrade) = upgrade
        {
            swarm_budget::spawn(bridge_streams(upgrade, on(&mut response)));
            return Ok(response.map(Body::new));
        }

        let creates_exec = matched.forwarding() == Forwarding::NewExecNode;
        if creates_exec && response.status() == StatusCode::CREATED {
            return self.track_exec(node, response.map(Body::new)).await;
        }
        Ok(response.map(Body::new))
    }

    /// Records which node owns the exec instance in `response`.
    async fn track_exec(&self, node: &str, response: Response) -> Result<Response> {
        let (head, body) = response.into_parts();
        let body = to_bytes(body, MAX_EXEC_RESPONSE_SIZE)
            .await
            .map_err(|error| Error::new(StatusCode::BAD_GATEWAY, error.to_string()))?;

        if let Ok(IdResponse { id }) = serde_json::from_slice(&body) {
            let mut execs = self.exec_nodes.lock();
            if execs.len() >= MAX_TRACKED_EXECS {
                execs.pop_front();
            }
            execs.push_back((id, node.to_owned()));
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
