//! `swarmctl image save`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use hyper::Method;
use swarm_client::engine::api_path;

use super::NodeFlag;
use crate::client::Client;
use crate::input::archive;

#[derive(Args, Debug)]
pub struct SaveFlags {
    /// Output file (default: STDOUT)
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Save only the image for this platform (e.g., linux/arm64)
    #[arg(long, default_value = "", hide_default_value = true)]
    platform: String,
    #[command(flatten)]
    node: NodeFlag,
    /// Images to save
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
}

impl SaveFlags {
    /// Writes the images to an archive that is compatible with `docker load`.
    pub async fn run(self, client: &Client) -> Result<()> {
        archive::reject_terminal_output(self.output.as_deref())?;
        let mut query: Vec<_> = self.images.iter().map(|name| ("names", name.as_str())).collect();
        query.push(("platform", &self.platform));
        let path = api_path(&["images", "get"], &query);
        let images = self.node.engine(client).request(Method::GET, path).await?;
        archive::save(images, self.output.as_deref()).await
    }
}
