//! `swarmctl container update`: updates the resource limits and restart policy of containers.

use anyhow::{Result, bail};
use clap::Args;
use serde_json::{Value, json};

use super::create::parse_restart_policy;
use super::flags::limits::LimitFlags;
use super::resolve::NodeFlag;
use crate::client::Client;
use crate::error::join_errors;
use crate::output;

/// Options for `container update`.
#[derive(Args, Debug)]
pub struct UpdateFlags {
    /// Restart policy ("no", "on-failure[:N]", "always", "unless-stopped")
    #[arg(long, value_name = "POLICY")]
    restart: Option<String>,
    #[command(flatten)]
    limits: LimitFlags,
    #[command(flatten)]
    node: NodeFlag,
    /// Containers to update
    #[arg(value_name = "CONTAINER", required = true)]
    containers: Vec<String>,
}

impl UpdateFlags {
    /// Applies the changes and prints each updated container's name.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut changes = json!({});
        self.limits.apply(&mut changes)?;
        if let Some(policy) = &self.restart {
            changes["RestartPolicy"] = parse_restart_policy(policy)?;
        }
        if changes.as_object().is_none_or(serde_json::Map::is_empty) {
            bail!("you must provide one or more flags when using this command");
        }
        let mut errors = Vec::new();
        for name in &self.containers {
            match self.update(client, name, &changes).await {
                Ok(()) => output::line(name)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }

    async fn update(&self, client: &Client, name: &str, changes: &Value) -> Result<()> {
        let container = self.node.find_container(client, name).await?;
        container.engine.post(container.api_path("update", &[]), changes).await.map(drop)
    }
}
