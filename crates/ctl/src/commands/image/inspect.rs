//! `swarmctl image inspect`.

use anyhow::Result;
use clap::Args;

use super::NodeFlag;
use crate::client::Client;
use crate::view::inspect::{FormatFlags, print};

/// Options for `image inspect`.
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
        let (mut images, mut errors) = (Vec::new(), Vec::new());
        for image in &self.images {
            match engine.inspect_image(image).await {
                Ok(image) => images.push(image.into_json()),
                Err(error) => errors.push(error.into()),
            }
        }
        print(&images, errors, &self.format)
    }
}
