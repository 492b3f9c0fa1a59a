//! `swarmctl manifest create`.

use anyhow::Result;
use clap::Args;
use swarm_client::engine::Engine;
use swarm_reference::ImageRef;
use swarm_rpc::{CreateManifestListRequest, ManifestListEntry};

use crate::client::{Client, into_local_response};
use crate::commands::image;
use crate::output;
use crate::output::json_progress::ProgressOutput;

#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Add the images to the list if it already exists
    #[arg(short, long)]
    amend: bool,
    /// Name of the manifest list
    #[arg(value_name = "LIST")]
    list: String,
    /// Images to include, one per platform (pulled if missing)
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<String>,
}

impl CreateFlags {
    /// Creates the manifest list.
    pub async fn run(self, client: &Client) -> Result<()> {
        let engine = Engine::new(client, None);
        for image in &self.images {
            match engine.inspect_image(image).await {
                Err(error) if error.is_not_found() => {
                    image::pull(&engine, image, "", ProgressOutput::Stderr).await?;
                }
                result => drop(result?),
            }
        }

        let images = self
            .images
            .into_iter()
            .map(|image| ManifestListEntry { image, ..ManifestListEntry::default() })
            .collect();
        let name = ImageRef::parse(&self.list)?.to_string();
        let request = CreateManifestListRequest { name: self.list, images, amend: self.amend };
        into_local_response(client.images().create_manifest_list(request).await)?;
        Ok(output::line(format_args!("Created manifest list {name}"))?)
    }
}
