//! `swarmctl plugin enable`.

use anyhow::Result;
use clap::Args;
use hyper::StatusCode;
use swarm_client::engine::Engine;

use super::NodeSelection;
use crate::client::Client;

#[derive(Args, Debug)]
pub struct EnableFlags {
    /// Time to wait for the plugin to respond
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    timeout: u32,
    #[command(flatten)]
    nodes: NodeSelection,
    /// Plugin name or ID
    #[arg(value_name = "PLUGIN")]
    name: String,
}

impl EnableFlags {
    /// Enables the plugin on the selected nodes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let Self { timeout, nodes, name } = &self;
        let enable = async |engine: &Engine| {
            let result = engine.enable_plugin(name, *timeout).await;
            let unchanged = (StatusCode::CONFLICT, format!("{name} is already enabled"));
            nodes.outcome(result, format!("enabled {name}"), unchanged)
        };
        nodes.apply(client, Some(name), enable).await
    }
}
