//! Reads and changes the cluster object for the commands of this folder.

use anyhow::{Context, Result};
use swarm_api::{Cluster, GetClusterRequest, UpdateClusterRequest};

use crate::client::{Client, call};
use crate::retry::Retry;

/// The cluster object.
pub async fn get_cluster(client: &Client) -> Result<Cluster> {
    call!(client, get_cluster, GetClusterRequest {})?
        .cluster
        .context("the manager sent no cluster object")
}

/// Changes the newest version of the cluster object with `with`.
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
