//! `swarmctl wait`, and the wait request that other commands use to obtain exit codes.

use anyhow::{Result, bail};
use clap::Args;
use swarm_client::engine::PendingWait;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::error::join_errors;
use crate::output;

/// Options for `wait`.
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
        let mut errors = Vec::new();
        for name in &self.containers {
            let code = async {
                let container = self.node.find_container(client, name).await?;
                exit_code(container.engine.wait_container(&container.id, "not-running").await?)
                    .await
            };
            match code.await {
                Ok(code) => output::line(code)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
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
