//! `swarmctl export`: exports a container's filesystem as a tar archive.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use hyper::Method;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::input::archive;

#[derive(Args, Debug)]
pub struct ExportFlags {
    /// Output file (default: STDOUT)
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    node: NodeFlag,
    /// Container, task (e.g., web.1) or single-task service
    #[arg(value_name = "CONTAINER")]
    container: String,
}

impl ExportFlags {
    /// Writes the archive.
    pub async fn run(self, client: &Client) -> Result<()> {
        archive::reject_terminal_output(self.output.as_deref())?;
        let container = self.node.find_container(client, &self.container).await?;
        let response =
            container.engine.request(Method::GET, container.api_path("export", &[])).await?;
        archive::save(response, self.output.as_deref()).await
    }
}
