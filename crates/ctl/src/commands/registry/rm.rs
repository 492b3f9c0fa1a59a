//! `swarmctl registry rm`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_reference::ImageRef;
use swarm_rpc::{
    ListRegistryImagesRequest, RemoveRegistryImageRequest, RemoveRegistryImageResponse,
};

use super::ls::SHORT_DIGEST_LEN;
use crate::client::{Client, call};
use crate::error::join_errors;
use crate::output;

#[derive(Args, Debug)]
pub struct RmFlags {
    /// REPOSITORY:TAG, or REPOSITORY@DIGEST for an image with all its tags; the registry host is
    /// optional
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
}

impl RmFlags {
    /// Removes each image, and continues after an error.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = client.with_registry_timeout();
        let mut errors = Vec::new();
        let mut has_deleted = false;

        for image in self.images {
            match remove(&client, image).await {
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

async fn remove(client: &Client, image: String) -> Result<RemoveRegistryImageResponse> {
    let image = expand_digest(client, image).await?;
    call!(client, remove_registry_image, RemoveRegistryImageRequest { image })
}

/// Completes a digest that is truncated as in `registry ls`.
async fn expand_digest(client: &Client, image: String) -> Result<String> {
    let Some((name, start)) = image.split_once('@') else { return Ok(image) };
    if start.len() < SHORT_DIGEST_LEN || ImageRef::parse(&image).is_ok() {
        return Ok(image);
    }

    let images = call!(client, list_registry_images, ListRegistryImagesRequest {})?.images;
    let digests = images.into_iter().filter_map(|image| Some(image.name?.digest));
    let mut matching = digests.filter(|digest| digest.starts_with(start));

    let Some(digest) = matching.next() else {
        bail!("image {image} not found in the cluster registry");
    };
    if matching.any(|other| other != digest) {
        bail!("digest {start} is ambiguous: see 'swarmctl registry ls --no-trunc'");
    }
    Ok(format!("{name}@{digest}"))
}
