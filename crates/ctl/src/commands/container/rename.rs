//! `swarmctl rename`.

use anyhow::Result;
use clap::Args;
use serde_json::Value;

use super::resolve::NodeFlag;
use crate::client::Client;

/// Options for `rename`.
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
        let path = container.api_path("rename", &[("name", &self.name)]);
        container.engine.post(path, &Value::Null).await.map(drop)
    }
}
