//! `swarmctl network rotate-keys`.

use anyhow::Result;
use clap::Args;
use swarm_api::UpdateClusterRequest;

use crate::client::{Client, call};
use crate::output;

/// Flags of `network rotate-keys`.
#[derive(Args, Debug)]
pub struct RotateKeysFlags {}

impl RotateKeysFlags {
    /// Makes every node take a new key.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request =
            UpdateClusterRequest { rotate_tunnel_secret: true, ..UpdateClusterRequest::default() };
        call!(client, update_cluster, request)?;
        Ok(output::line(
            "Every node makes itself a new key for encrypted networks; connections go on.",
        )?)
    }
}
