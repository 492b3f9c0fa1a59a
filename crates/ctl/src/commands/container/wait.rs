//! `swarmctl wait`, and the wait request that other commands use to obtain exit codes.

use anyhow::{Result, bail};
use clap::Args;
use swarm_client::engine::PendingWait;

use super::resolve::NodeFlag;
use crate::batch;
use crate::client::Client;

#[derive(Args, Debug)]
pub struct WaitFlags {
    #[command(flatten)]
    node: NodeFlag,
    /// Containers to wait for
    #[arg(value_name = "CONTAINER", required = true)]
    containers: Vec<String>,
}

impl WaitFlags {
    /// Waits for each container to exit and prints its exit code.
    pub async fn run(self, client: &Client) -> Result<()> {
        batch::print_each(&self.containers, async |name| {
            let container = self.node.find_container(client, name).await?;
            exit_code(container.engine.wait_container(&container.id, "not-running").await?).await
        })
        .await
    }
}

/// Waits for the condition of `wait` and returns the container's exit code.
pub async fn exit_code(wait: PendingWait) -> Result<i32> {
    let response = wait.finish().await?;
    match response.error {
        Some(error) if !error.message.is_empty() => bail!("{}", error.message),
        _ => Ok(response.status_code),
    }
}
