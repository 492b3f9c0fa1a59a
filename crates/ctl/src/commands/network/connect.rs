//! `swarmctl network connect`.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::{ConnectTaskRequest, GetTaskRequest, Task};
use tokio::time::{Instant, sleep};

use crate::client::{Client, call};

/// Timeout for the node to apply the change. This takes milliseconds unless network setup fails.
const APPLY_TIMEOUT: Duration = Duration::from_secs(40);
/// Interval between task status checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Options for `network connect`.
#[derive(Args, Debug)]
pub struct ConnectFlags {
    /// Additional DNS name for the task on this network
    #[arg(long = "alias", value_name = "NAME")]
    aliases: Vec<String>,
    /// Name or ID of an attachable network
    #[arg(value_name = "NETWORK")]
    network: String,
    /// Name (e.g., web.1) or ID of the task, as listed by 'service ps'
    #[arg(value_name = "TASK")]
    task: String,
}

impl ConnectFlags {
    /// Connects the task and waits until the network is usable.
    pub async fn run(self, client: &Client) -> Result<()> {
        let Self { aliases, network, task } = self;
        let response = call!(client, connect_task, ConnectTaskRequest { network, task, aliases })?;
        let task = response.task.context("task no longer exists")?;
        let id = response.network_id;
        let is_connected =
            |task: &Task| task.status.as_ref().is_some_and(|s| s.connected_networks.contains(&id));
        wait_for_task(client, &task, is_connected).await
    }
}

/// Polls the task until `is_done` returns `true`. Fails if the task terminates or the timeout expires.
pub async fn wait_for_task(
    client: &Client,
    task: &Task,
    is_done: impl Fn(&Task) -> bool,
) -> Result<()> {
    let deadline = Instant::now() + APPLY_TIMEOUT;
    loop {
        let response = call!(client, get_task, GetTaskRequest { task: task.id.clone() })?;
        let current =
            response.task.with_context(|| format!("task {} no longer exists", task.slot_name()))?;
        if is_done(&current) {
            return Ok(());
        }
        let status = current.status.clone().unwrap_or_default();
        if current.is_terminal() {
            bail!("task {} has terminated: {}", current.slot_name(), status.message);
        }
        if Instant::now() > deadline {
            bail!(
                "task {}: the node did not apply the change within {APPLY_TIMEOUT:?} and is \
                 still retrying: {}",
                current.slot_name(),
                status.message
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}
