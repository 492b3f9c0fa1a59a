//! `swarmctl network inspect`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::NodeFlag;
use crate::batch;
use crate::client::Client;
use crate::view::inspect::{self, FormatFlags};

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    format: FormatFlags,
    /// Include the attached nodes, services and tasks
    #[arg(short, long)]
    verbose: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Networks to inspect
    #[arg(value_name = "NETWORK", required = true, value_parser = NonEmptyStringValueParser::new())]
    networks: Vec<String>,
}

impl InspectFlags {
    /// Prints the networks.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = self.node.engine(client);
        let (networks, errors) = batch::find_all(&self.networks, async |name| {
            Ok(engine.inspect_network(name, self.verbose).await?.into_json())
        })
        .await;

        inspect::print(&networks, errors, &self.format)
    }
}
