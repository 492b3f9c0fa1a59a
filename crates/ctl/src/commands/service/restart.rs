//! `swarmctl service restart`.

use anyhow::Result;
use clap::Args;
use swarm_client::operation::ServiceUpdate;
use swarm_client::rollout::WaitTarget;

use super::{is_cron_job, print_warnings};
use crate::client::Client;
use crate::error::join_errors;
use crate::output;
use crate::view::progress::{self, TimeoutFlag};

#[derive(Args, Debug)]
pub struct RestartFlags {
    /// Return without waiting for the tasks to converge
    #[arg(short, long)]
    detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    timeout: TimeoutFlag,
    /// Service names or IDs
    #[arg(value_name = "SERVICE", required = true)]
    services: Vec<String>,
}

impl RestartFlags {
    /// Restarts the services and waits for them to converge.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut targets = Vec::new();
        let mut errors = Vec::new();
        for reference in &self.services {
            match client.restart_service(reference).await {
                Ok(ServiceUpdate { service, warnings }) => {
                    print_warnings(&warnings);
                    output::line(reference)?;
                    if !is_cron_job(&service) {
                        targets.push(WaitTarget::written(&service));
                    }
                }
                Err(error) => errors.push(client.convert_error(error)),
            }
        }

        if !self.detach && !targets.is_empty() {
            let options = self.timeout.to_wait_options(self.quiet);
            errors.extend(progress::wait(client, targets, options).await.err());
        }
        join_errors(errors)
    }
}
