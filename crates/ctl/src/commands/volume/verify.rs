//! `swarmctl volume verify`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::id;
use swarm_rpc::VerifyVolumeRequest;

use super::TargetFlag;
use super::operation::{DetachFlag, Outcome};
use crate::client::{Client, call};

#[derive(Args, Debug)]
pub struct VerifyFlags {
    #[command(flatten)]
    target: TargetFlag,
    #[command(flatten)]
    detach: DetachFlag,
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

impl VerifyFlags {
    /// Restores the latest backup into a temporary directory and prints its ID.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = VerifyVolumeRequest { volume: self.volume, target: self.target.into_name() };
        let reader = client.with_repository_timeout();
        let started = call!(reader, verify_volume, request)?;
        self.detach.wait(client, started, describe).await
    }
}

fn describe(outcome: &Outcome) -> String {
    format!("verified backup {}", id::short(&outcome.backup.id))
}
