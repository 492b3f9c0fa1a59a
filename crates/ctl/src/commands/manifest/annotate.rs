//! `swarmctl manifest annotate`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_rpc::{CreateManifestListRequest, ManifestListEntry};

use crate::client::{Client, into_local_response};

#[derive(Args, Debug)]
pub struct AnnotateFlags {
    /// Set the operating system
    #[arg(long, value_name = "OS", default_value = "", hide_default_value = true)]
    os: String,
    /// Set the architecture (e.g., arm64)
    #[arg(long, value_name = "ARCHITECTURE", default_value = "", hide_default_value = true)]
    arch: String,
    /// Set the architecture variant (e.g., v7)
    #[arg(long, value_name = "VARIANT", default_value = "", hide_default_value = true)]
    variant: String,
    /// Name of the manifest list
    #[arg(value_name = "LIST")]
    list: String,
    /// Name or digest of an image in the list
    #[arg(value_name = "IMAGE")]
    image: String,
}

impl AnnotateFlags {
    /// Updates the image's platform in the manifest list.
    pub async fn run(self, client: &Client) -> Result<()> {
        let Self { os, arch: architecture, variant, list, image } = self;
        if [&os, &architecture, &variant].iter().all(|value| value.is_empty()) {
            bail!("no annotations specified for {image}: use --os, --arch or --variant");
        }

        let images = vec![ManifestListEntry { image, os, architecture, variant }];
        let request = CreateManifestListRequest { name: list, images, amend: true };
        into_local_response(client.images().create_manifest_list(request).await).map(drop)
    }
}
