//! `swarmctl registry rm`.

use anyhow::Result;
use clap::Args;
use swarm_api::RemoveRegistryImageRequest;

use crate::client::{Client, call};
use crate::error::join_errors;
use crate::output;

/// Options for `registry rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// REPOSITORY:TAG, or REPOSITORY@DIGEST for an image with all its tags; the registry host is optional
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
}

impl RmFlags {
    /// Removes each image, and continues after an error.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (client, mut errors) = (client.with_registry_timeout(), Vec::new());
        let mut has_deleted = false;
        for image in self.images {
            match call!(client, remove_registry_image, RemoveRegistryImageRequest { image }) {
                Ok(response) => {
                    for tag in &response.untagged {
                        output::line(format_args!("Untagged: {}", tag.short()))?;
                    }
                    if let Some(image) = &response.deleted {
                        output::line(format_args!("Deleted: {image}"))?;
                        has_deleted = true;
                    }
                }
                Err(error) => errors.push(error),
            }
        }
        if has_deleted {
            output::diagnostic("Run 'swarmctl registry gc' to free the disk space.");
        }
        join_errors(errors)
    }
}
