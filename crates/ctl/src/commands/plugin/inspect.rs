//! `swarmctl plugin inspect`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::NodeFlag;
use crate::batch;
use crate::client::Client;
use crate::view::inspect::{FormatFlags, print};

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    node: NodeFlag,
    /// Plugin names or IDs
    #[arg(value_name = "PLUGIN", required = true, value_parser = NonEmptyStringValueParser::new())]
    names: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on each plugin.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = self.node.engine(client);
        let (plugins, errors) = batch::find_all(&self.names, async |name| {
            Ok(engine.inspect_plugin(name).await?.into_json())
        })
        .await;
        print(&plugins, errors, &self.format)
    }
}
