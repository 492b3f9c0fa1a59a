//! `swarmctl volume accept`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_rpc::AcceptVolumeRequest;

use crate::client::{Client, call};
use crate::output;

#[derive(Args, Debug)]
pub struct AcceptFlags {
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

impl AcceptFlags {
    /// Lets the volume's tasks start on the data of the reverted disk.
    pub async fn run(self, client: &Client) -> Result<()> {
        call!(client, accept_volume, AcceptVolumeRequest { volume: self.volume.clone() })?;
        Ok(output::line(&self.volume)?)
    }
}
