//! `swarmctl secret update`.

use anyhow::Result;
use clap::Args;
use swarm_api::Secret;
use swarm_api::limits::SECRET_SIZE_LIMIT;
use swarm_rpc::UpdateSecretDataRequest;

use super::sops::SopsFlags;
use crate::client::{Client, call};
use crate::commands::data_object::{RolloutFlags, read_data};

#[derive(Args, Debug)]
pub struct UpdateFlags {
    #[command(flatten)]
    sops: SopsFlags,
    #[command(flatten)]
    rollout: RolloutFlags,
    /// Secret name or ID
    #[arg(value_name = "SECRET")]
    secret: String,
    /// File to read the new data from, or "-" for STDIN
    #[arg(value_name = "FILE|-")]
    file: String,
}

impl UpdateFlags {
    /// Stores the data and waits for the services that use the secret.
    pub async fn run(self, client: &Client) -> Result<()> {
        let data = read_data::<Secret>(&self.secret, Some(&self.file), SECRET_SIZE_LIMIT).await?;
        let sops = self.sops.into_source(&self.file);
        let request = UpdateSecretDataRequest { secret: self.secret, data, sops };
        let response = call!(client, update_secret_data, request)?;
        self.rollout.report::<Secret>(client, response).await
    }
}
