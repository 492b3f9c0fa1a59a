//! `swarmctl image tag`.

use anyhow::Result;
use clap::Args;
use swarm_client::engine::Engine;
use swarm_reference::ImageRef;

use super::NodeFlag;
use crate::client::Client;

#[derive(Args, Debug)]
pub struct TagFlags {
    #[command(flatten)]
    node: NodeFlag,
    /// Existing image
    #[arg(value_name = "SOURCE[:TAG]")]
    source: String,
    /// New name and optional tag
    #[arg(value_name = "TARGET[:TAG]")]
    target: String,
}

impl TagFlags {
    /// Tags the image.
    pub async fn run(self, client: &Client) -> Result<()> {
        tag(&self.node.engine(client), &self.source, &self.target).await
    }
}

/// Tags an image on a node as `target`.
pub async fn tag(engine: &Engine, image: &str, target: &str) -> Result<()> {
    ImageRef::parse(target)?;
    Ok(engine.tag_image(image, target).await?)
}
