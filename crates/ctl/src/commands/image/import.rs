//! `swarmctl image import`.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request};
use swarm_client::engine::api_path;
use swarm_reference::ImageRef;

use super::NodeFlag;
use crate::client::Client;
use crate::input::archive::upload_body;
use crate::output::json_progress::{ProgressOutput, display_progress};

#[derive(Args, Debug)]
pub struct ImportFlags {
    /// Modify the image configuration with a Dockerfile instruction (e.g., 'CMD ["/web"]';
    /// repeatable)
    #[arg(short, long, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Set the commit message for the imported image
    #[arg(short, long, default_value = "", hide_default_value = true)]
    message: String,
    /// Platform of the image (e.g., linux/arm64; default: the node's platform)
    #[arg(long, default_value = "", hide_default_value = true)]
    platform: String,
    #[command(flatten)]
    node: NodeFlag,
    /// Path or URL of a tar archive of the root filesystem, optionally compressed ('-' for STDIN)
    #[arg(value_name = "FILE|URL|-")]
    file: PathBuf,
    /// Name of the new image
    #[arg(value_name = "REPOSITORY[:TAG]", default_value = "", hide_default_value = true)]
    reference: String,
}

impl ImportFlags {
    /// Uploads the archive to the node and prints the image ID.
    pub async fn run(self, client: &Client) -> Result<()> {
        if !self.reference.is_empty() {
            ImageRef::parse(&self.reference)?;
        }

        let url = self
            .file
            .to_str()
            .filter(|text| text.starts_with("http://") || text.starts_with("https://"));
        let mut query = vec![
            ("fromSrc", url.unwrap_or("-")),
            ("repo", self.reference.as_str()),
            ("message", &self.message),
            ("platform", &self.platform),
        ];
        query.extend(self.change.iter().map(|change| ("changes", change.as_str())));
        let path = api_path(&["images", "create"], &query);

        if url.is_some() {
            let response = self.node.engine(client).request(Method::POST, path).await?;
            return display_progress(response, ProgressOutput::Stdout).await.map(drop);
        }

        let request = Request::post(path).header(CONTENT_TYPE, "application/x-tar");
        let (body, read_result) =
            upload_body((self.file.as_os_str() != "-").then_some(&self.file))?;
        let response = self.node.engine(client).send(request.body(body)?).await;

        // Report a read error first, because it also causes the request to fail.
        if let Ok(result) = read_result.await {
            result.context("failed to read archive")?;
        }
        display_progress(response?, ProgressOutput::Stdout).await.map(drop)
    }
}
