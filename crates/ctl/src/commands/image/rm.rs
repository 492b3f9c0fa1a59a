//! `swarmctl image rm`.

use anyhow::Result;
use clap::Args;
use hyper::{Method, StatusCode};
use serde_json::Value;

use super::NodeFlag;
use crate::client::Client;
use crate::engine::{api_path, has_status, read_json};
use crate::error::join_errors;
use crate::output;

/// Options for `image rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// Force the removal of the image and all its tags
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Images to remove
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
}

impl RmFlags {
    /// Removes the images from the node.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = self.node.engine(client);
        let force = if self.force { "1" } else { "0" };
        let mut errors = Vec::new();
        for image in &self.images {
            let path = api_path(&["images", image], &[("force", force)]);
            let request = async { read_json(engine.request(Method::DELETE, path).await?).await };
            match request.await {
                Ok(removed) => print_removed(&removed)?,
                Err(error) => errors.push(error),
            }
        }
        if self.force && errors.iter().all(|error| has_status(error, StatusCode::NOT_FOUND)) {
            // With `--force`, missing images do not fail the command.
            errors.iter().for_each(|error| output::diagnostic(format_args!("error: {error}")));
            return Ok(());
        }
        join_errors(errors)
    }
}

/// Prints the untagged and deleted images from a removal response.
pub fn print_removed(removed: &Value) -> Result<()> {
    for entry in removed.as_array().into_iter().flatten() {
        for action in ["Untagged", "Deleted"] {
            if let Some(name) = entry[action].as_str() {
                output::line(format_args!("{action}: {name}"))?;
            }
        }
    }
    Ok(())
}
