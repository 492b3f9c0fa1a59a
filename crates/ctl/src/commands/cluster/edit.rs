//! Helpers for reading and updating the cluster object.

use anyhow::{Context, Result};
use swarm_api::Cluster;
use swarm_rpc::{GetClusterRequest, UpdateClusterRequest};

use crate::client::{Client, call};
use crate::commands::service::print_warnings;

/// Fetches the cluster object.
pub async fn get_cluster(client: &Client) -> Result<Cluster> {
    call!(client, get_cluster, GetClusterRequest {})?
        .cluster
        .context("manager response contains no cluster object")
}

/// Applies `modify` to the latest version of the cluster object, retrying on conflicts, and prints
/// the warnings of the manager.
pub async fn update_cluster(
    client: &Client,
    modify: impl FnMut(&mut UpdateClusterRequest),
) -> Result<Cluster> {
    let response =
        client.update_cluster(modify).await.map_err(|error| client.convert_error(error))?;
    print_warnings(&response.warnings);
    response.cluster.context("manager response contains no cluster object")
}
