//! `swarmctl image load`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use hyper::Request;
use hyper::header::CONTENT_TYPE;
use swarm_client::engine::{Engine, api_path};

use super::NodeFlag;
use crate::client::Client;
use crate::input::archive::upload_body;
use crate::output::json_progress::{ProgressOutput, display_progress};

#[derive(Args, Debug)]
pub struct LoadFlags {
    /// Tar archive to load (default: STDIN)
    #[arg(short, long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Suppress the load output
    #[arg(short, long)]
    quiet: bool,
    /// Load only the image for this platform (e.g., linux/arm64)
    #[arg(long, default_value = "", hide_default_value = true)]
    platform: String,
    #[command(flatten)]
    node: NodeFlag,
}

impl LoadFlags {
    /// Uploads the archive to the node.
    pub async fn run(self, client: &Client) -> Result<()> {
        let progress = if self.quiet { ProgressOutput::Quiet } else { ProgressOutput::Stdout };
        load_platform(&self.node.engine(client), self.input.as_deref(), &self.platform, progress)
            .await
    }
}

/// Reads an image archive (file or stdin) and uploads it to a node.
pub async fn load(engine: &Engine, file: Option<&Path>, progress: ProgressOutput) -> Result<()> {
    load_platform(engine, file, "", progress).await
}

/// Like [`load`], but skips the images for other platforms unless `platform` is empty.
async fn load_platform(
    engine: &Engine,
    file: Option<&Path>,
    platform: &str,
    progress: ProgressOutput,
) -> Result<()> {
    let quiet = if progress == ProgressOutput::Quiet { "1" } else { "0" };
    let query = [("quiet", quiet), ("platform", platform)];
    let request = Request::post(api_path(&["images", "load"], &query))
        .header(CONTENT_TYPE, "application/x-tar");

    let (body, read_result) = upload_body(file)?;
    let response = engine.send(request.body(body)?).await;

    // Report a read error first, because it also causes the request to fail.
    if let Ok(result) = read_result.await {
        result.context("failed to read archive")?;
    }
    display_progress(response?, progress).await.map(drop)
}
