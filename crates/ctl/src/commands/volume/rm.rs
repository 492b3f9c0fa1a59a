//! `swarmctl volume rm`.

use anyhow::Result;
use clap::Args;
use swarm_api::RemoveVolumeRequest;

use crate::client::{Client, into_local_response};
use crate::error::join_errors;
use crate::output;

/// Options for `volume rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// Do not fail if a volume does not exist
    #[arg(short, long)]
    force: bool,
    /// Volume names
    #[arg(value_name = "VOLUME", required = true)]
    volumes: Vec<String>,
}

impl RmFlags {
    /// Removes each volume.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut errors = Vec::new();
        for name in self.volumes {
            let request = RemoveVolumeRequest { name: name.clone(), force: self.force };
            match into_local_response(client.volumes().remove_volume(request).await) {
                Ok(_) => output::line(name)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }
}
