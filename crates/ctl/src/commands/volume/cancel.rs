//! `swarmctl volume cancel`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_rpc::CancelVolumeOperationRequest;

use crate::client::{Client, call};
use crate::output;

#[derive(Args, Debug)]
pub struct CancelFlags {
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

impl CancelFlags {
    /// Cancels the volume's operation in progress.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = CancelVolumeOperationRequest { volume: self.volume.clone() };
        call!(client, cancel_volume_operation, request)?;
        Ok(output::line(self.volume)?)
    }
}
