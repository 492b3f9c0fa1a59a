//! `swarmctl image rm`.

use anyhow::Result;
use clap::Args;
use hyper::StatusCode;
use swarm_docker_types::image::Removal;

use super::NodeFlag;
use crate::client::Client;
use crate::error::{has_status, join_errors};
use crate::output;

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
        let mut errors = Vec::new();
        for image in &self.images {
            match engine.remove_image(image, self.force).await {
                Ok(removed) => print_removed(&removed)?,
                Err(error) => errors.push(error.into()),
            }
        }

        if self.force && errors.iter().all(|error| has_status(error, StatusCode::NOT_FOUND)) {
            // With `--force`, missing images do not fail the command.
            for error in &errors {
                output::diagnostic(format_args!("error: {error}"));
            }
            return Ok(());
        }
        join_errors(errors)
    }
}

/// Prints the untagged and deleted images from a removal response.
pub fn print_removed(removed: &[Removal]) -> Result<()> {
    for entry in removed {
        match entry {
            Removal::Untagged(name) => output::line(format_args!("Untagged: {name}"))?,
            Removal::Deleted(id) => output::line(format_args!("Deleted: {id}"))?,
        }
    }
    Ok(())
}
