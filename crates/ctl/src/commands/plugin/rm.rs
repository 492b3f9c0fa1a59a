//! `swarmctl plugin rm`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hyper::StatusCode;
use swarm_client::engine::Engine;

use super::NodeSelection;
use crate::client::Client;
use crate::error::join_errors;

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Remove a plugin even if it is enabled or has volumes
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    nodes: NodeSelection,
    /// Plugin names or IDs
    #[arg(value_name = "PLUGIN", required = true, value_parser = NonEmptyStringValueParser::new())]
    names: Vec<String>,
}

impl RmFlags {
    /// Removes each plugin from the selected nodes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut errors = Vec::new();
        for name in &self.names {
            let remove = async |engine: &Engine| {
                let result = engine.remove_plugin(name, self.force).await;
                let unchanged = (StatusCode::NOT_FOUND, format!("{name} is not installed"));
                self.nodes.outcome(result, format!("removed {name}"), unchanged)
            };
            if let Err(error) = self.nodes.apply(client, Some(name), remove).await {
                errors.push(error);
            }
        }
        join_errors(errors)
    }
}
