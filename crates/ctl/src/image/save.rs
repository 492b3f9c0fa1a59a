//! `swarmctl image save`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use hyper::Method;

use super::NodeFlag;
use crate::client::Client;
use crate::engine::{archive, path};

/// Flags of `image save`.
#[derive(Args, Debug)]
pub struct SaveFlags {
    /// File to write, in place of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    node: NodeFlag,
    /// Images
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
}

impl SaveFlags {
    /// Writes an archive of the images that 'docker load' also reads.
    pub async fn run(self, client: &Client) -> Result<()> {
        archive::check_output(self.output.as_deref())?;
        let names: Vec<_> = self.images.iter().map(|name| ("names", name.as_str())).collect();
        let path = path(&["images", "get"], &names);
        let images = self.node.engine(client).request(Method::GET, path).await?;
        archive::save(images, self.output.as_deref()).await
    }
}
