//! `swarmctl config update`.

use anyhow::Result;
use clap::Args;
use swarm_api::Config;
use swarm_api::limits::CONFIG_SIZE_LIMIT;
use swarm_rpc::UpdateConfigDataRequest;

use crate::client::{Client, call};
use crate::commands::data_object::{RolloutFlags, read_data};

#[derive(Args, Debug)]
pub struct UpdateFlags {
    #[command(flatten)]
    rollout: RolloutFlags,
    /// Config name or ID
    #[arg(value_name = "CONFIG")]
    config: String,
    /// File to read the new data from, or "-" for STDIN
    #[arg(value_name = "FILE|-")]
    file: String,
}

impl UpdateFlags {
    /// Stores the data and waits for the services that use the config.
    pub async fn run(self, client: &Client) -> Result<()> {
        let data = read_data::<Config>(&self.config, Some(&self.file), CONFIG_SIZE_LIMIT).await?;
        let request = UpdateConfigDataRequest { config: self.config, data };
        let response = call!(client, update_config_data, request)?;
        self.rollout.report::<Config>(client, response).await
    }
}
