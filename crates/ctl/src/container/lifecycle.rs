//! Commands that do one thing with each container that is named: `stop`, `restart`, `kill`, `pause`, `unpause`.

use anyhow::Result;
use clap::Args;
use futures::{StreamExt, stream};
use serde_json::Value;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::error::join_errors;
use crate::output;

/// Containers for which something is done at the same time.
const MAX_CONCURRENCY: usize = 32;

/// Flags of `pause` and `unpause`.
#[derive(Args, Debug)]
pub struct ContainersFlags {
    #[command(flatten)]
    pub node: NodeFlag,
    /// Containers, or tasks (web.1)
    #[arg(value_name = "CONTAINER", required = true)]
    pub containers: Vec<String>,
}

impl ContainersFlags {
    /// Makes the `call` for all containers at once, and prints those for which it succeeds.
    pub async fn run(
        self,
        client: &Client,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> Result<()> {
        let node = &self.node;
        let calls = self.containers.iter().map(|name| async move {
            let request = async {
                let container = node.find(client, name).await?;
                container.engine.post(container.path(action, parameters), &Value::Null).await
            };
            (name, request.await)
        });
        let (mut results, mut errors) = (stream::iter(calls).buffered(MAX_CONCURRENCY), Vec::new());
        while let Some((name, result)) = results.next().await {
            match result {
                Ok(_) => output::line(name)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }
}

/// Flags of `stop` and `restart`.
#[derive(Args, Debug)]
pub struct StopFlags {
    /// Signal that asks it to stop
    #[arg(short, long, value_name = "SIGNAL", default_value = "")]
    signal: String,
    /// Seconds until it is killed after that; -1 for never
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
    /// Stops the containers, or has them begin anew.
    pub async fn run(self, client: &Client, action: &str) -> Result<()> {
        let time = self.time.map(|time| time.to_string()).unwrap_or_default();
        self.targets.run(client, action, &[("signal", &self.signal), ("t", &time)]).await
    }
}

/// Flags of `kill`.
#[derive(Args, Debug)]
pub struct KillFlags {
    /// Signal to send
    #[arg(short, long, value_name = "SIGNAL", default_value = "KILL")]
    signal: String,
    #[command(flatten)]
    targets: ContainersFlags,
}

impl KillFlags {
    /// Sends the signal to the containers' first processes.
    pub async fn run(self, client: &Client) -> Result<()> {
        self.targets.run(client, "kill", &[("signal", &self.signal)]).await
    }
}
