//! `swarmctl rename`.

use anyhow::Result;
use clap::Args;

use super::resolve::NodeFlag;
use crate::client::Client;

#[derive(Args, Debug)]
pub struct RenameFlags {
    #[command(flatten)]
    node: NodeFlag,
    /// Container name or ID
    #[arg(value_name = "CONTAINER")]
    container: String,
    /// New container name
    #[arg(value_name = "NEW_NAME")]
    name: String,
}

impl RenameFlags {
    /// Sends the rename request.
    pub async fn run(self, client: &Client) -> Result<()> {
        let container = self.node.find_container(client, &self.container).await?;
        let query = [("name", self.name.as_str())];
        Ok(container.engine.container_action(&container.id, "rename", &query).await?)
    }
}
