//! `swarmctl manifest push`.

use anyhow::Result;
use clap::Args;
use hyper::Method;
use swarm_api::image::ImageRef;

use crate::client::Client;
use crate::engine::json_progress::ProgressOutput;
use crate::engine::{Engine, path};
use crate::image;

/// Flags of `manifest push`.
#[derive(Args, Debug)]
pub struct PushFlags {
    /// Remove the list here when it is there
    #[arg(short, long)]
    purge: bool,
    /// Name of the list, which begins with the host of the registry
    #[arg(value_name = "LIST")]
    list: String,
}

impl PushFlags {
    /// Has the node push the list and all of its images.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = Engine::new(client, None);
        // The name in full always has a tag.
        let name = ImageRef::parse(&self.list)?.to_string();
        image::push(&engine, &name, ProgressOutput::Stdout).await?;
        if self.purge {
            engine.request(Method::DELETE, path(&["images", &self.list], &[])).await?;
        }
        Ok(())
    }
}
