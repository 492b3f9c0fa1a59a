//! `swarmctl rm`.

use anyhow::Result;
use clap::Args;
use hyper::StatusCode;

use super::bool_param;
use super::resolve::NodeFlag;
use crate::client::Client;
use crate::error::{has_status, join_errors};
use crate::output;

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Kill running containers before removal, and ignore missing containers
    #[arg(short, long)]
    force: bool,
    /// Also remove each container's anonymous volumes
    #[arg(short, long)]
    volumes: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Containers to remove
    #[arg(value_name = "CONTAINER", required = true)]
    containers: Vec<String>,
}

impl RmFlags {
    /// Removes the containers.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut errors = Vec::new();
        for name in &self.containers {
            match self.remove(client, name).await {
                Ok(()) => output::line(name)?,
                Err(error) if self.force && has_status(&error, StatusCode::NOT_FOUND) => {}
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }

    async fn remove(&self, client: &Client, name: &str) -> Result<()> {
        let container = self.node.find_container(client, name).await?;
        let query = [("force", bool_param(self.force)), ("v", bool_param(self.volumes))];
        Ok(container.engine.remove_container(&container.id, &query).await?)
    }
}
