//! `swarmctl plugin disable`.

use anyhow::Result;
use clap::Args;
use hyper::StatusCode;
use swarm_client::engine::Engine;

use super::NodeSelection;
use crate::client::Client;

#[derive(Args, Debug)]
pub struct DisableFlags {
    /// Disable the plugin even if it has volumes
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    nodes: NodeSelection,
    /// Plugin name or ID
    #[arg(value_name = "PLUGIN")]
    name: String,
}

impl DisableFlags {
    /// Disables the plugin on the selected nodes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let Self { force, nodes, name } = &self;
        let disable = async |engine: &Engine| {
            let result = engine.disable_plugin(name, *force).await;
            let unchanged = (StatusCode::CONFLICT, format!("{name} is already disabled"));
            nodes.outcome(result, format!("disabled {name}"), unchanged)
        };
        nodes.apply(client, Some(name), disable).await
    }
}
