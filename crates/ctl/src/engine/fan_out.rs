//! One question to the engines of all nodes.

use anyhow::Result;
use futures::{StreamExt, stream};
use serde_json::Value;
use swarm_api::ListNodesRequest;

use super::Engine;
use crate::client::{Client, call};
use crate::output;

/// Nodes that are asked at the same time.
const MAX_CONCURRENCY: usize = 32;

/// What a path shows on each node that is ready, with the node's name. One that does not answer is told as a warning, unless
/// none of them does.
pub async fn get_from_all_nodes(client: &Client, path: &str) -> Result<Vec<(String, Value)>> {
    let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
    let requests = nodes.iter().filter(|node| node.is_ready()).map(|node| async move {
        let engine = Engine::new(client, Some(&node.id));
        (node.hostname().to_owned(), engine.get(path.to_owned()).await)
    });
    let mut results = stream::iter(requests).buffered(MAX_CONCURRENCY);
    let (mut responses, mut errors) = (Vec::new(), Vec::new());
    while let Some((host, result)) = results.next().await {
        match result {
            Ok(response) => responses.push((host, response)),
            Err(error) => errors.push(error.context(host)),
        }
    }
    if responses.is_empty() && !errors.is_empty() {
        return Err(errors.remove(0));
    }
    errors.iter().for_each(|error| output::diagnostic(format_args!("warning: {error:#}")));
    Ok(responses)
}
