//! `swarmctl volume create`.

use anyhow::Result;
use clap::Args;
use swarm_api::{CreateVolumeRequest, mount};

use crate::client::{Client, into_local_response};
use crate::{labels, output};

/// Options for `volume create`.
#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Set a volume label (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    #[arg(short, long, hide = true, default_value = "local")]
    driver: String,
    /// Set a driver-specific option: "type", "o" or "device" (e.g., type=nfs; repeatable)
    #[arg(short, long, value_name = "KEY=VALUE")]
    opt: Vec<String>,
    /// Volume name (default: randomly generated)
    #[arg(value_name = "VOLUME")]
    name: Option<String>,
}

impl CreateFlags {
    /// Creates the volume and prints its name.
    pub async fn run(self, client: &Client) -> Result<()> {
        mount::check_volume_driver(&self.driver)?;
        let options = labels::parse(&self.opt)?;
        mount::check_volume_options(&options)?;
        let name = self.name.unwrap_or_else(swarm_api::id::random_id);
        swarm_api::name::validate_volume(&name)?;
        let request = CreateVolumeRequest {
            name: name.clone(),
            labels: labels::parse(&self.label)?,
            options,
        };
        into_local_response(client.volumes().create_volume(request).await)?;
        Ok(output::line(name)?)
    }
}
