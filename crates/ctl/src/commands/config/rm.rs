//! `swarmctl config rm`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::RemoveConfigRequest;

use crate::batch;
use crate::client::{Client, call};

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Configs to remove
    #[arg(value_name = "CONFIG", required = true)]
    configs: Vec<String>,
}

impl RmFlags {
    /// Removes the configs.
    pub async fn run(self, client: &Client) -> Result<()> {
        batch::apply(&self.configs, async |name| {
            let request = RemoveConfigRequest { config: name.to_owned(), may_remove_stack: false };
            call!(client, remove_config, request)
        })
        .await
    }
}
