//! Data sources of a panel: the user's client, the shared cluster cache, and the engines of the
//! nodes.

use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Html;
use maud::html;
use parking_lot::RwLockReadGuard;
use serde::Deserialize;
use swarm_api::Node;
use swarm_api::text::sanitize::error_message;
use swarm_client::Client;
use swarm_client::engine::{Engine, EngineError, NodeError};

use crate::cache::{ClusterCache, Subscriber};
use crate::cluster::ClusterState;
use crate::permissions::Permissions;
use crate::server::Server;
use crate::server::error::HttpError;
use crate::session::User;

/// Maximum time to wait for the initial load of the cache.
const CACHE_TIMEOUT: Duration = Duration::from_secs(5);
/// Total time for reading from the nodes. Slower nodes are reported as unreachable.
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a change on one node. Covers the stop grace period of most containers.
pub const ACTION_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of a node's response in bytes, enough for thousands of containers.
const MAX_RESPONSE_SIZE: usize = 4 << 20;
/// Maximum number of unreachable nodes that are listed individually.
const MAX_LISTED_FAILURES: usize = 10;

/// Response of a panel.
pub type Panel = Result<Html<String>, HttpError>;

/// The object of an action or a panel.
#[derive(Deserialize)]
pub struct Target {
    #[serde(default)]
    pub name: String,
    /// Node ID. Empty selects a cluster object or, for a list, all nodes.
    #[serde(default)]
    pub node: String,
}

/// Request context of an authenticated user.
pub struct Context {
    /// Client that acts on behalf of the user.
    pub client: Client,
    pub permissions: Permissions,
    cache: ClusterCache,
    _subscriber: Subscriber,
}

impl FromRequestParts<Server> for Context {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, server: &Server) -> Result<Self, HttpError> {
        let user = parts.extensions.get::<User>().cloned().ok_or_else(HttpError::not_found)?;
        let cache = server.0.live_views.cache().clone();
        let subscriber = cache.subscribe();
        cache.wait_ready(CACHE_TIMEOUT).await;

        // With an empty cache, every object would be shown as unused.
        if cache.read().sync.confirmed_at.is_none() {
            let message = "no response from the managers".to_owned();
            return Err(HttpError(StatusCode::SERVICE_UNAVAILABLE, message));
        }

        Ok(Self {
            client: user.connection.client(),
            permissions: user.permissions,
            cache,
            _subscriber: subscriber,
        })
    }
}

impl Context {
    /// Locks the cached state. It is not redacted for the user, so only fields that viewers can
    /// read may be shown.
    pub fn cluster(&self) -> RwLockReadGuard<'_, ClusterState> {
        self.cache.read()
    }

    /// Runs `request` on the node with the ID `node_id`, or on all nodes if it is empty.
    pub async fn query_nodes<T, F>(
        &self,
        node_id: &str,
        timeout: Duration,
        request: impl Fn(Engine) -> F,
    ) -> Result<NodeResults<T>, HttpError>
    where
        F: Future<Output = Result<T, EngineError>>,
    {
        let nodes = self.select_nodes(node_id)?;
        let limited = |engine: Engine| request(engine.with_response_limit(MAX_RESPONSE_SIZE));
        let responses = self.client.query_nodes(&nodes, Some(timeout), limited).await;

        let mut results = NodeResults { responses: Vec::new(), failures: Vec::new() };
        for (node, response) in nodes.into_iter().zip(responses) {
            match response {
                Ok(response) => results.responses.push((node, response)),
                Err(error) => results.failures.push((node, error)),
            }
        }
        Ok(results)
    }

    /// Runs `request` on one node.
    pub async fn query_node<T, F>(
        &self,
        node_id: &str,
        timeout: Duration,
        request: impl Fn(Engine) -> F,
    ) -> Result<T, HttpError>
    where
        F: Future<Output = Result<T, EngineError>>,
    {
        if node_id.is_empty() {
            return Err(HttpError::invalid("a node must be specified".to_owned()));
        }

        let mut results = self.query_nodes(node_id, timeout, request).await?;
        results.ensure_complete()?;
        results.responses.pop().map(|(_, response)| response).ok_or_else(HttpError::not_found)
    }

    fn select_nodes(&self, node_id: &str) -> Result<Vec<Node>, HttpError> {
        let cluster = self.cluster();
        if node_id.is_empty() {
            return Ok(cluster.sorted_nodes().into_iter().cloned().collect());
        }

        match cluster.nodes.get(node_id) {
            Some(node) => Ok(vec![node.clone()]),
            None => Err(HttpError(StatusCode::NOT_FOUND, format!("node {node_id} not found"))),
        }
    }
}

/// Results of a request to several nodes.
pub struct NodeResults<T> {
    pub responses: Vec<(Node, T)>,
    failures: Vec<(Node, NodeError)>,
}

impl<T> NodeResults<T> {
    fn describe_failures(&self) -> String {
        let listed = self.failures.iter().take(MAX_LISTED_FAILURES);
        let mut lines: Vec<String> = listed
            .map(|(node, error)| format!("{}: {}", node.hostname(), error_message(error)))
            .collect();
        if self.failures.len() > MAX_LISTED_FAILURES {
            lines.push(format!("and {} more", self.failures.len() - MAX_LISTED_FAILURES));
        }
        lines.join("\n")
    }

    /// Renders a warning about the nodes whose objects are missing from the page.
    pub fn failure_notice(&self) -> maud::Html {
        html! {
            @if !self.failures.is_empty() {
                p.notice.warning {
                    b { "Objects on unreachable nodes are not shown." }
                    "\n" (self.describe_failures())
                }
            }
        }
    }

    /// Fails unless the request succeeded on every node.
    pub fn ensure_complete(&self) -> Result<(), HttpError> {
        let Some((_, first)) = self.failures.first() else { return Ok(()) };
        let status = match first {
            NodeError::Engine(error) => match error.status() {
                Some(status @ (StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)) => status,
                Some(_) => StatusCode::UNPROCESSABLE_ENTITY,
                None => StatusCode::SERVICE_UNAVAILABLE,
            },
            NodeError::Down | NodeError::Timeout(_) => StatusCode::SERVICE_UNAVAILABLE,
        };

        let failed = self.failures.len();
        let total = failed + self.responses.len();
        let summary = match total {
            1 => String::new(),
            _ => format!("failed on {failed} of {total} nodes:\n"),
        };
        Err(HttpError(status, summary + &self.describe_failures()))
    }
}
