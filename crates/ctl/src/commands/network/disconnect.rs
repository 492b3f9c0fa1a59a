//! `swarmctl network disconnect`.

use anyhow::{Context, Result};
use clap::Args;
use swarm_api::{DisconnectTaskRequest, Task};

use super::connect::wait_for_task;
use crate::client::{Client, call};
use crate::error::is_not_found;

/// Options for `network disconnect`.
#[derive(Args, Debug)]
pub struct DisconnectFlags {
    /// Do not fail if the task does not exist or is not connected
    #[arg(short, long)]
    force: bool,
    /// Network name or ID
    #[arg(value_name = "NETWORK")]
    network: String,
    /// Name (e.g., web.1) or ID of the task
    #[arg(value_name = "TASK")]
    task: String,
}

impl DisconnectFlags {
    /// Disconnects the task and waits until it has left the network.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = DisconnectTaskRequest { network: self.network, task: self.task };
        let response = match call!(client, disconnect_task, request) {
            Err(error) if self.force && is_not_found(&error) => return Ok(()),
            response => response?,
        };
        let task = response.task.context("task no longer exists")?;
        let is_connected =
            |task: &Task| task.networks.iter().any(|a| a.network_id == response.network_id);
        wait_for_task(client, &task, |task| task.is_terminal() || !is_connected(task)).await
    }
}
