//! `swarmctl volume inspect`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_client::engine::api_path;

use super::NodeFlag;
use crate::batch;
use crate::client::Client;
use crate::view::inspect::{FormatFlags, print};

/// Options for `volume inspect`.
#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    node: NodeFlag,
    /// Volume names
    #[arg(value_name = "VOLUME", required = true, value_parser = NonEmptyStringValueParser::new())]
    volumes: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on each volume.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = self.node.engine(client);
        let find = async |name: &str| Ok(engine.get(api_path(&["volumes", name], &[])).await?);
        let (volumes, errors) = batch::find_all(&self.volumes, find).await;
        print(&volumes, errors, &self.format)
    }
}
