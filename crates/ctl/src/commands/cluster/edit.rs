//! Helpers for reading and updating the cluster object.

use anyhow::{Context, Result};
use swarm_api::{Cluster, GetClusterRequest, UpdateClusterRequest};

use crate::client::{Client, call};
use crate::retry::Retry;

/// Fetches the cluster object.
pub async fn get_cluster(client: &Client) -> Result<Cluster> {
    call!(client, get_cluster, GetClusterRequest {})?
        .cluster
        .context("manager response contains no cluster object")
}

/// Applies `modify` to the latest version of the cluster object, retrying on conflicts.
pub async fn update_cluster(
    client: &Client,
    mut modify: impl FnMut(&mut UpdateClusterRequest),
) -> Result<Cluster> {
    let mut retry = Retry::new();
    loop {
        let cluster = get_cluster(client).await?;
        let mut request = UpdateClusterRequest {
            version: cluster.meta.and_then(|m| m.version),
            spec: cluster.spec.clone(),
            ..UpdateClusterRequest::default()
        };
        modify(&mut request);
        match call!(client, update_cluster, request) {
            Ok(response) => return Ok(response.cluster.unwrap_or(cluster)),
            Err(error) => retry.backoff(error, "the cluster").await?,
        }
    }
}
