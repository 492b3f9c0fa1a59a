//! `swarmctl container update`: updates the resource limits and restart policy of containers.

use anyhow::{Result, bail};
use clap::Args;
use swarm_docker_types::container::UpdateRequest;

use super::create::parse_restart_policy;
use super::flags::limits::ResourceFlags;
use super::resolve::NodeFlag;
use crate::batch;
use crate::client::Client;
use crate::output;

#[derive(Args, Debug)]
pub struct UpdateFlags {
    /// Restart policy ("no", "on-failure[:N]", "always", "unless-stopped")
    #[arg(long, value_name = "POLICY")]
    restart: Option<String>,
    #[command(flatten)]
    limits: ResourceFlags,
    #[command(flatten)]
    node: NodeFlag,
    /// Containers to update
    #[arg(value_name = "CONTAINER", required = true)]
    containers: Vec<String>,
}

impl UpdateFlags {
    /// Applies the changes and prints each updated container's name.
    pub async fn run(self, client: &Client) -> Result<()> {
        if self.restart.is_none() && self.limits == ResourceFlags::default() {
            bail!("you must provide one or more flags when using this command");
        }

        let restart_policy = self.restart.as_deref().map(parse_restart_policy).transpose()?;
        let changes = UpdateRequest { resources: self.limits.to_resources(), restart_policy };
        batch::apply(&self.containers, async |name| self.update(client, name, &changes).await).await
    }

    async fn update(&self, client: &Client, name: &str, changes: &UpdateRequest) -> Result<()> {
        let container = self.node.find_container(client, name).await?;
        for warning in container.engine.update_container(&container.id, changes).await?.warnings {
            output::warning(warning);
        }
        Ok(())
    }
}
