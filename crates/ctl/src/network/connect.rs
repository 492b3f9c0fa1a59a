//! `swarmctl network connect`.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::{ConnectTaskRequest, GetTaskRequest, Task};
use tokio::time::{Instant, sleep};

use crate::client::{Client, call};

/// Longest wait. A node needs milliseconds, or longer if the network does not come up.
const APPLY_TIMEOUT: Duration = Duration::from_secs(40);
/// Pause between two checks of the task.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Arguments of `network connect`.
#[derive(Args, Debug)]
pub struct ConnectFlags {
    /// A further name for the task in this network
    #[arg(long = "alias", value_name = "NAME")]
    aliases: Vec<String>,
    /// An attachable network
    #[arg(value_name = "NETWORK")]
    network: String,
    /// Its name, as web.1, or its id; service ps shows both
    #[arg(value_name = "TASK")]
    task: String,
}

impl ConnectFlags {
    /// Connects the task, and returns when it can use the network.
    pub async fn run(self, client: &Client) -> Result<()> {
        let Self { aliases, network, task } = self;
        let response = call!(client, connect_task, ConnectTaskRequest { network, task, aliases })?;
        let task = response.task.context("the task is gone")?;
        let id = response.network_id;
        let is_connected =
            |task: &Task| task.status.as_ref().is_some_and(|s| s.connected_networks.contains(&id));
        wait_for_task(client, &task, is_connected).await
    }
}

/// Waits until `done` accepts the task. Fails if the task ends first.
pub async fn wait_for_task(
    client: &Client,
    task: &Task,
    is_done: impl Fn(&Task) -> bool,
) -> Result<()> {
    let deadline = Instant::now() + APPLY_TIMEOUT;
    loop {
        let response = call!(client, get_task, GetTaskRequest { task: task.id.clone() })?;
        let current =
            response.task.with_context(|| format!("task {} is gone", task.slot_name()))?;
        if is_done(&current) {
            return Ok(());
        }
        let status = current.status.clone().unwrap_or_default();
        if current.is_terminal() {
            bail!("task {} has ended: {}", current.slot_name(), status.message);
        }
        if Instant::now() > deadline {
            bail!(
                "task {}: its node has not done it within {APPLY_TIMEOUT:?}, and goes on trying: {}",
                current.slot_name(),
                status.message
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}
