//! `swarmctl plugin create`.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, StatusCode};
use swarm_client::engine::{Engine, api_path, stream_body};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::NodeSelection;
use crate::client::Client;
use crate::commands::image::build::context::BuildContext;

/// Number of chunks to read ahead of the upload.
const READ_AHEAD: usize = 8;

/// Options for `plugin create`.
#[derive(Args, Debug)]
pub struct CreateFlags {
    #[command(flatten)]
    nodes: NodeSelection,
    /// Name of the plugin
    #[arg(value_name = "PLUGIN")]
    name: String,
    /// Directory that contains config.json and rootfs
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

impl CreateFlags {
    /// Uploads the directory to the selected nodes.
    pub async fn run(self, client: &Client) -> Result<()> {
        if !self.dir.join("config.json").is_file() || !self.dir.join("rootfs").is_dir() {
            bail!("{} must contain a file config.json and a directory rootfs", self.dir.display());
        }
        self.nodes.apply(client, Some(&self.name), async |engine| self.upload(engine).await).await
    }

    async fn upload(&self, engine: &Engine) -> Result<String> {
        let (name, context) = (&self.name, BuildContext::unfiltered(&self.dir));
        let (sender, receiver) = mpsc::channel(READ_AHEAD);
        let request = Request::post(api_path(&["plugins", "create"], &[("name", name)]))
            .header(CONTENT_TYPE, "application/x-tar")
            .body(stream_body(ReceiverStream::new(receiver)))?;
        let pack_task = tokio::task::spawn_blocking(move || context.pack(sender));
        let result = engine.send(request).await.map(drop);
        // Report a read error first, because it also causes the request to fail.
        pack_task.await?.with_context(|| format!("failed to read {}", self.dir.display()))?;
        let unchanged =
            (StatusCode::CONFLICT, format!("{name} already exists and was not replaced"));
        self.nodes.outcome(result, format!("created {name}"), unchanged)
    }
}
