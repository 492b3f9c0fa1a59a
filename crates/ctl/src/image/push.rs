//! `swarmctl image push`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::image::ImageRef;

use super::NodeFlag;
use super::transfer::push;
use crate::client::Client;
use crate::engine::json_progress::ProgressOutput;
use crate::output;

/// Flags of `image push`.
#[derive(Args, Debug)]
pub struct PushFlags {
    /// All images of this name, whatever their tags
    #[arg(short, long)]
    all_tags: bool,
    /// Only show the pushed image's name
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Image; its name begins with the host of the registry
    #[arg(value_name = "NAME[:TAG]")]
    reference: String,
}

impl PushFlags {
    /// Has the node push the image and shows how it goes.
    pub async fn run(self, client: &Client) -> Result<()> {
        let image = ImageRef::parse(&self.reference)?;
        // The name in full always has a tag.
        let reference = image.to_string();
        let has_tag = self.reference.rsplit('/').next().is_some_and(|last| last.contains(':'));
        if self.all_tags && has_tag {
            bail!("--all-tags and the tag of \"{}\" cannot be used together", self.reference);
        }
        let name = if self.all_tags { &self.reference } else { &reference };
        let progress = if self.quiet { ProgressOutput::Quiet } else { ProgressOutput::Stdout };
        push(&self.node.engine(client), name, progress).await?;
        if self.quiet { Ok(output::line(name)?) } else { Ok(()) }
    }
}
