//! `swarmctl manifest push`.

use anyhow::Result;
use clap::Args;
use swarm_client::engine::Engine;
use swarm_reference::ImageRef;

use crate::client::Client;
use crate::commands::image;
use crate::output::json_progress::ProgressOutput;

#[derive(Args, Debug)]
pub struct PushFlags {
    /// Delete the local copy of the list after pushing
    #[arg(short, long)]
    purge: bool,
    /// Name of the manifest list, including the registry host
    #[arg(value_name = "LIST")]
    list: String,
}

impl PushFlags {
    /// Pushes the manifest list and all its images from the node.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = Engine::new(client, None);
        // Normalize the reference, so that it always has a tag.
        let name = ImageRef::parse(&self.list)?.to_string();
        image::push(&engine, &name, ProgressOutput::Stdout).await?;
        if self.purge {
            engine.remove_image(&self.list, false).await?;
        }
        Ok(())
    }
}
