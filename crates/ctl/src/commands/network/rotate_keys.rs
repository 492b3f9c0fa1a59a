//! `swarmctl network rotate-keys`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::UpdateClusterRequest;

use crate::client::{Client, call};
use crate::output;

#[derive(Args, Debug)]
pub struct RotateKeysFlags {}

impl RotateKeysFlags {
    /// Triggers a key rotation on every node.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request =
            UpdateClusterRequest { rotate_tunnel_secret: true, ..UpdateClusterRequest::default() };
        call!(client, update_cluster, request)?;
        Ok(output::line(
            "Rotating network encryption keys on all nodes; existing connections are not \
             interrupted.",
        )?)
    }
}
