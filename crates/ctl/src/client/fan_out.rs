//! Sends a request to the engines of all nodes.

use anyhow::{Result, anyhow, bail};
use futures::{StreamExt, stream};
use swarm_client::engine::{Engine, EngineError, MAX_CONCURRENT_NODES, NodeError};
use swarm_rpc::ListNodesRequest;

use crate::client::{Client, call};
use crate::output;

/// Runs `request` on every ready node and returns the responses with their hostnames. Failures and
/// nodes that are down are printed as warnings, unless all requests fail.
pub async fn query_all_nodes<T>(
    client: &Client,
    request: impl AsyncFn(&Engine) -> Result<T, EngineError>,
) -> Result<Vec<(String, T)>> {
    let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
    let request = &request;
    let results =
        client.query_nodes(&nodes, None, |engine| async move { request(&engine).await }).await;

    let mut responses = Vec::new();
    let mut errors = Vec::new();
    for (node, result) in nodes.iter().zip(results) {
        let host = node.hostname().to_owned();
        match result {
            Ok(response) => responses.push((host, response)),
            Err(NodeError::Down) => {}
            Err(NodeError::Engine(error)) => errors.push(anyhow::Error::from(error).context(host)),
            Err(error) => errors.push(anyhow::Error::from(error).context(host)),
        }
    }

    if responses.is_empty() && !errors.is_empty() {
        return Err(errors.remove(0));
    }

    for error in &errors {
        output::warning(format_args!("{error:#}"));
    }

    for node in nodes.iter().filter(|node| !node.is_ready()) {
        output::warning(format_args!("{}: node is down", node.hostname()));
    }
    Ok(responses)
}

/// Runs `action` on every node and prints each node's result as it arrives. Fails if it failed on
/// any node or a node is down.
pub async fn apply_to_all_nodes(
    client: &Client,
    action: impl AsyncFn(&Engine) -> Result<String>,
) -> Result<()> {
    let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
    let action = &action;
    let actions = nodes.iter().map(|node| async move {
        let result = if node.is_ready() {
            action(&Engine::new(client, Some(&node.id))).await
        } else {
            Err(anyhow!("node is down"))
        };
        (node.hostname(), result)
    });

    let mut results = stream::iter(actions).buffer_unordered(MAX_CONCURRENT_NODES);
    let mut failed = Vec::new();
    while let Some((host, result)) = results.next().await {
        match result {
            Ok(outcome) => output::line(format_args!("{host}: {outcome}"))?,
            Err(error) => {
                output::diagnostic(format_args!("{host}: error: {error:#}"));
                failed.push(host);
            }
        }
    }

    if !failed.is_empty() {
        failed.sort_unstable();
        bail!("failed on {} of {} nodes: {}", failed.len(), nodes.len(), failed.join(", "));
    }
    Ok(())
}
