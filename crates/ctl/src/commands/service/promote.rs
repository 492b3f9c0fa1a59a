//! `swarmctl service promote`.

use anyhow::Result;
use clap::Args;
use swarm_client::rollout::WaitTarget;
use swarm_rpc::PromoteServiceRequest;

use super::find;
use crate::client::{Client, call};
use crate::output;
use crate::view::progress::{self, TimeoutFlag};

#[derive(Args, Debug)]
pub struct PromoteFlags {
    /// Return without waiting for the tasks to converge
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    detach: Option<bool>,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    timeout: TimeoutFlag,
    /// Service name or ID
    #[arg(value_name = "SERVICE")]
    service: String,
}

impl PromoteFlags {
    /// Promotes the version under test and waits for the service to converge.
    pub async fn run(self, client: &Client) -> Result<()> {
        let service = find(client, &self.service).await?;
        let spec_version = Some(service.spec_version);
        let request = PromoteServiceRequest { service: service.id.clone(), spec_version };
        call!(client, promote_service, request)?;
        output::line(&self.service)?;

        if self.detach.unwrap_or(false) {
            return Ok(());
        }
        let target = WaitTarget::written(&service);
        progress::wait(client, vec![target], self.timeout.to_wait_options(self.quiet)).await
    }
}
