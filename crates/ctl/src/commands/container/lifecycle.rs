//! Lifecycle commands that apply to multiple containers: `stop`, `restart`, `kill`, `pause` and
//! `unpause`.

use anyhow::Result;
use clap::Args;
use futures::{StreamExt, stream};

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::error::join_errors;
use crate::output;

/// Maximum number of concurrent requests.
const MAX_CONCURRENCY: usize = 32;

// Containers to operate on; also the options for `pause` and `unpause`.
#[derive(Args, Debug)]
pub struct ContainersFlags {
    #[command(flatten)]
    pub node: NodeFlag,
    /// Containers or tasks (e.g., web.1)
    #[arg(value_name = "CONTAINER", required = true)]
    pub containers: Vec<String>,
}

impl ContainersFlags {
    /// Sends `action` to all containers concurrently and prints the name of each container that
    /// succeeded.
    pub async fn run(
        self,
        client: &Client,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> Result<()> {
        let node = &self.node;
        let calls = self.containers.iter().map(|name| async move {
            let result = match node.find_container(client, name).await {
                Ok(container) => container
                    .engine
                    .container_action(&container.id, action, parameters)
                    .await
                    .map_err(anyhow::Error::from),
                Err(error) => Err(error),
            };
            (name, result)
        });
        let mut results = stream::iter(calls).buffered(MAX_CONCURRENCY);

        let mut errors = Vec::new();
        while let Some((name, result)) = results.next().await {
            match result {
                Ok(()) => output::line(name)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }
}

// Options for `stop` and `restart`.
#[derive(Args, Debug)]
pub struct StopFlags {
    /// Signal name or number
    #[arg(short, long, value_name = "SIGNAL", default_value = "", hide_default_value = true)]
    signal: String,
    /// Seconds between the stop signal and SIGKILL (-1 to wait indefinitely)
    #[arg(
        short,
        long,
        visible_alias = "timeout",
        value_name = "SECONDS",
        allow_negative_numbers = true
    )]
    time: Option<i64>,
    #[command(flatten)]
    targets: ContainersFlags,
}

impl StopFlags {
    /// Stops or restarts the containers.
    pub async fn run(self, client: &Client, action: &str) -> Result<()> {
        let time = self.time.map(|time| time.to_string()).unwrap_or_default();
        self.targets.run(client, action, &[("signal", &self.signal), ("t", &time)]).await
    }
}

#[derive(Args, Debug)]
pub struct KillFlags {
    /// Signal name or number
    #[arg(short, long, value_name = "SIGNAL", default_value = "KILL")]
    signal: String,
    #[command(flatten)]
    targets: ContainersFlags,
}

impl KillFlags {
    /// Sends the signal to each container's main process.
    pub async fn run(self, client: &Client) -> Result<()> {
        self.targets.run(client, "kill", &[("signal", &self.signal)]).await
    }
}
