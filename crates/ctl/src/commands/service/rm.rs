//! `swarmctl service rm`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::RemoveServiceRequest;

use crate::batch;
use crate::client::{Client, call};

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Service names or IDs
    #[arg(value_name = "SERVICE", required = true)]
    services: Vec<String>,
}

impl RmFlags {
    /// Removes each service.
    pub async fn run(self, client: &Client) -> Result<()> {
        batch::apply(&self.services, async |name| {
            let request = RemoveServiceRequest { service: name.to_owned() };
            call!(client, remove_service, request)
        })
        .await
    }
}
