//! `swarmctl image push`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_reference::ImageRef;

use super::NodeFlag;
use super::transfer::push;
use crate::client::Client;
use crate::output;
use crate::output::json_progress::ProgressOutput;

#[derive(Args, Debug)]
pub struct PushFlags {
    /// Push all tags of the image
    #[arg(short, long)]
    all_tags: bool,
    /// Suppress verbose output
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Image to push, including the registry host
    #[arg(value_name = "NAME[:TAG]")]
    reference: String,
}

impl PushFlags {
    /// Pushes the image from the node and displays progress.
    pub async fn run(self, client: &Client) -> Result<()> {
        let image = ImageRef::parse(&self.reference)?;
        let reference = image.to_string();

        // The normalized reference always has a tag, so check the original argument.
        let has_tag = self.reference.rsplit('/').next().is_some_and(|last| last.contains(':'));
        if self.all_tags && has_tag {
            bail!("--all-tags cannot be used with the tagged reference \"{}\"", self.reference);
        }

        let name = if self.all_tags { &self.reference } else { &reference };
        let progress = if self.quiet { ProgressOutput::Quiet } else { ProgressOutput::Stdout };
        push(&self.node.engine(client), name, progress).await?;
        if self.quiet { Ok(output::line(name)?) } else { Ok(()) }
    }
}
