//! Sends a request to the engines of many nodes.

use std::time::Duration;

use futures::{StreamExt, stream};
use swarm_api::Node;
use tokio::time::{Instant, timeout_at};

use super::{Engine, EngineError};
use crate::Client;

/// Maximum number of nodes queried concurrently.
pub const MAX_CONCURRENT_NODES: usize = 32;

/// Reason that a node returned no result.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The node is not ready, so no request was sent.
    #[error("node is down")]
    Down,
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl Client {
    /// Runs `request` on every ready node, and returns the results in the order of `nodes`.
    /// `timeout` limits the total time.
    pub async fn query_nodes<T, F>(
        &self,
        nodes: &[Node],
        timeout: Option<Duration>,
        request: impl Fn(Engine) -> F,
    ) -> Vec<Result<T, NodeError>>
    where
        F: Future<Output = Result<T, EngineError>>,
    {
        let start = Instant::now();
        let mut queries = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            let response = if node.is_ready() {
                Some(request(Engine::new(self, Some(&node.id))))
            } else {
                None
            };
            queries.push(async move { (index, await_response(response, start, timeout).await) });
        }

        // Unordered, so that a slow node occupies only one slot.
        let queries = stream::iter(queries).buffer_unordered(MAX_CONCURRENT_NODES);
        let mut results: Vec<_> = queries.collect().await;
        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }
}

/// Waits for `response`, which is `None` for a node that is down, until `timeout` after `start`.
async fn await_response<T>(
    response: Option<impl Future<Output = Result<T, EngineError>>>,
    start: Instant,
    timeout: Option<Duration>,
) -> Result<T, NodeError> {
    let response = response.ok_or(NodeError::Down)?;
    let Some(timeout) = timeout else { return Ok(response.await?) };

    match timeout_at(start + timeout, response).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(NodeError::Timeout(timeout)),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{NodeState, NodeStatus};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unresponsive_node_does_not_hide_other_results() {
        let node = |index: usize| {
            let state = if index == 1 { NodeState::NodeDown } else { NodeState::NodeReady };
            let status = Some(NodeStatus { state: state.into(), ..NodeStatus::default() });
            Node { id: index.to_string(), status, ..Node::default() }
        };
        let nodes: Vec<Node> = (0..100).map(node).collect();
        let request = |engine: Engine| async move {
            if engine.node.as_deref() == Some("0") {
                std::future::pending::<()>().await;
            }
            Ok(engine.node.unwrap())
        };
        let client = Client::new("/nonexistent".into());
        let results = client.query_nodes(&nodes, Some(Duration::from_secs(5)), request).await;
        assert!(matches!(results[..2], [Err(NodeError::Timeout(_)), Err(NodeError::Down)]));
        assert!(results[2..].iter().all(Result::is_ok));
        assert_eq!(results[99].as_ref().unwrap(), "99");
    }
}
