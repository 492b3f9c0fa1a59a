//! `swarmctl rename`.

use anyhow::Result;
use clap::Args;
use serde_json::Value;

use super::resolve::NodeFlag;
use crate::client::Client;

/// Flags of `rename`.
#[derive(Args, Debug)]
pub struct RenameFlags {
    #[command(flatten)]
    node: NodeFlag,
    /// Container
    #[arg(value_name = "CONTAINER")]
    container: String,
    /// Its new name
    #[arg(value_name = "NEW_NAME")]
    name: String,
}

impl RenameFlags {
    /// Gives the container another name.
    pub async fn run(self, client: &Client) -> Result<()> {
        let container = self.node.find(client, &self.container).await?;
        let path = container.path("rename", &[("name", &self.name)]);
        container.engine.post(path, &Value::Null).await.map(drop)
    }
}
