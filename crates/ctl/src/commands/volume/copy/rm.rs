//! `swarmctl volume copy rm`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_rpc::DiscardVolumeCopyRequest;

use crate::client::{Client, call};
use crate::{input, output};

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
    /// ID of the copy, from 'swarmctl volume copy ls'
    #[arg(value_name = "COPY", value_parser = NonEmptyStringValueParser::new())]
    copy: String,
}

impl RmFlags {
    /// Marks the copy for deletion, which its node performs once it is reachable.
    pub async fn run(self, client: &Client) -> Result<()> {
        let warning = format!("Copy {} of volume {} will be deleted", self.copy, self.volume);
        if !self.yes && !input::confirm_with_hint(&warning, "--yes").await? {
            return Ok(());
        }

        let request = DiscardVolumeCopyRequest { volume: self.volume, copy_id: self.copy.clone() };
        call!(client, discard_volume_copy, request)?;
        Ok(output::line(&self.copy)?)
    }
}
