//! `swarmctl container inspect`.

use anyhow::Result;
use clap::Args;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::view::inspect::{FormatFlags, print};

/// Options for `container inspect`.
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
        let (mut containers, mut errors) = (Vec::new(), Vec::new());
        for name in &self.containers {
            match self.node.find_container(client, name).await {
                Ok(container) => containers.push(container.inspect.into_json()),
                Err(error) => errors.push(error),
            }
        }
        print(&containers, errors, &self.format)
    }
}
