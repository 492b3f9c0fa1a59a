//! `swarmctl export`: all files of a container as an archive (tar).

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use hyper::Method;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::engine::archive;

/// Flags of `export`.
#[derive(Args, Debug)]
pub struct ExportFlags {
    /// File to write, in place of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    node: NodeFlag,
    /// Container, task (web.1) or service with one task
    #[arg(value_name = "CONTAINER")]
    container: String,
}

impl ExportFlags {
    /// Writes the archive.
    pub async fn run(self, client: &Client) -> Result<()> {
        archive::check_output(self.output.as_deref())?;
        let container = self.node.find(client, &self.container).await?;
        let response = container.engine.request(Method::GET, container.path("export", &[])).await?;
        archive::save(response, self.output.as_deref()).await
    }
}
