//! `swarmctl image inspect`.

use anyhow::Result;
use clap::Args;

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
    /// Images to inspect
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
}

impl InspectFlags {
    /// Prints detailed information on the images.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = self.node.engine(client);
        let (images, errors) = batch::find_all(&self.images, async |name| {
            Ok(engine.inspect_image(name).await?.into_json())
        })
        .await;
        print(&images, errors, &self.format)
    }
}
