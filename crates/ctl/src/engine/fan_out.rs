//! Sends a request to the engines of all nodes.

use anyhow::Result;
use futures::{StreamExt, stream};
use serde_json::Value;
use swarm_api::ListNodesRequest;

use super::Engine;
use crate::client::{Client, call};
use crate::output;

/// Maximum number of nodes queried concurrently.
const MAX_CONCURRENCY: usize = 32;

/// Sends a GET request to every ready node and returns the responses with their hostnames. Failures are printed as
/// warnings, unless all nodes fail.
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
