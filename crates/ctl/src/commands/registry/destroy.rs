//! `swarmctl registry destroy`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::RemoveRegistryRequest;

use crate::client::{Client, call};
use crate::output;
use crate::registry_auth::cluster::{REGISTRY_SERVICE, cluster_registry};

#[derive(Args, Debug)]
pub struct DestroyFlags {}

impl DestroyFlags {
    /// Removes the registry. Services keep running because nodes can fetch images from each other.
    pub async fn run(self, client: &Client) -> Result<()> {
        let existing = cluster_registry(client).await?;
        call!(client, remove_registry, RemoveRegistryRequest {})?;
        Ok(output::line(existing.hosts.first().map_or(REGISTRY_SERVICE, String::as_str))?)
    }
}
