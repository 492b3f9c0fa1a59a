//! `swarmctl volume create`.

use anyhow::Result;
use clap::Args;
use swarm_docker_types::volume::VolumeCreate;

use super::NodeFlag;
use crate::client::Client;
use crate::input::labels;
use crate::output;

#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Set a volume label (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Volume driver: "local" or the name of a plugin
    #[arg(short, long, value_name = "DRIVER", default_value = "local")]
    driver: String,
    /// Set a driver-specific option; the local driver accepts "type", "o" and "device" (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE")]
    opt: Vec<String>,
    #[command(flatten)]
    node: NodeFlag,
    /// Volume name (default: randomly generated)
    #[arg(value_name = "VOLUME")]
    name: Option<String>,
}

impl CreateFlags {
    /// Creates the volume and prints its name.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = VolumeCreate {
            name: self.name.unwrap_or_default(),
            driver: self.driver,
            driver_opts: labels::parse(&self.opt)?,
            labels: labels::parse(&self.label)?,
        };
        let volume = self.node.engine(client).create_volume(&request).await?;
        Ok(output::line(volume.name)?)
    }
}
