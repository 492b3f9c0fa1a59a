//! `swarmctl container inspect`.

use anyhow::Result;
use clap::Args;

use super::resolve::NodeFlag;
use crate::batch;
use crate::client::Client;
use crate::view::inspect::{FormatFlags, print};

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    node: NodeFlag,
    /// Containers or tasks (e.g., web.1)
    #[arg(value_name = "CONTAINER", required = true)]
    containers: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on the containers.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (containers, errors) = batch::find_all(&self.containers, async |name| {
            Ok(self.node.find_container(client, name).await?.inspect.into_json())
        })
        .await;

        print(&containers, errors, &self.format)
    }
}
