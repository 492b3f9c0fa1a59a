//! `swarmctl plugin set`.

use anyhow::Result;
use clap::Args;
use swarm_client::engine::Engine;

use super::NodeSelection;
use crate::client::Client;

#[derive(Args, Debug)]
pub struct SetFlags {
    #[command(flatten)]
    nodes: NodeSelection,
    /// Plugin name or ID
    #[arg(value_name = "PLUGIN")]
    name: String,
    /// Environment variables, arguments, mount sources or device paths
    #[arg(value_name = "KEY=VALUE", required = true)]
    settings: Vec<String>,
}

impl SetFlags {
    /// Changes the settings on the selected nodes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let set = async |engine: &Engine| {
            engine.set_plugin(&self.name, &self.settings).await?;
            Ok(format!("configured {}", self.name))
        };
        self.nodes.apply(client, None, set).await
    }
}
