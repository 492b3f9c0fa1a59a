//! `swarmctl manifest annotate`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::{CreateManifestListRequest, ManifestListEntry};

use crate::client::{Client, local_response};

/// Flags of `manifest annotate`.
#[derive(Args, Debug)]
pub struct AnnotateFlags {
    /// Operating system
    #[arg(long, value_name = "OS", default_value = "", hide_default_value = true)]
    os: String,
    /// Processor, as arm64
    #[arg(long, value_name = "ARCHITECTURE", default_value = "", hide_default_value = true)]
    arch: String,
    /// Variant of the processor, as v7
    #[arg(long, value_name = "VARIANT", default_value = "", hide_default_value = true)]
    variant: String,
    /// Name of the list
    #[arg(value_name = "LIST")]
    list: String,
    /// Image of the list, by its name or by the digest that the list has
    #[arg(value_name = "IMAGE")]
    image: String,
}

impl AnnotateFlags {
    /// Changes what the list says of the image.
    pub async fn run(self, client: &Client) -> Result<()> {
        let Self { os, arch: architecture, variant, list, image } = self;
        if [&os, &architecture, &variant].iter().all(|value| value.is_empty()) {
            bail!("nothing to say of {image}: give --os, --arch or --variant");
        }
        let images = vec![ManifestListEntry { image, os, architecture, variant }];
        let request = CreateManifestListRequest { name: list, images, amend: true };
        local_response(client.images().create_manifest_list(request).await).map(drop)
    }
}
