//! `swarmctl service rollback`.

use anyhow::Result;
use clap::Args;
use swarm_client::operation::{ServiceUpdate, rollback_request};
use swarm_client::rollout::WaitTarget;

use super::{find, is_cron_job, print_warnings};
use crate::client::Client;
use crate::input::accept::AcceptFlag;
use crate::output;
use crate::view::dry_run::{self, Change};
use crate::view::progress::{self, TimeoutFlag, WaitOptions};

#[derive(Args, Debug)]
pub struct RollbackFlags {
    /// Revision to restore, as listed by 'service history' (default: the previous revision). The
    /// replica count is preserved
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    to: Option<u64>,
    /// Show task placement and scheduling errors without applying any changes
    #[arg(long)]
    dry_run: bool,
    /// Return without waiting for the tasks to converge
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    detach: Option<bool>,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    timeout: TimeoutFlag,
    #[command(flatten)]
    accept: AcceptFlag,
    /// Service name or ID
    #[arg(value_name = "SERVICE")]
    service: String,
}

impl RollbackFlags {
    /// Rolls back the service and waits for it to converge.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        let options = self.timeout.to_wait_options(self.quiet);
        let to_version = self.to.unwrap_or(0);
        let detached = self.detach.unwrap_or(false);

        if self.dry_run {
            let request = rollback_request(&find(client, &self.service).await?, to_version)?;
            return dry_run::simulate_and_print(client, Change::UpdateService(request)).await;
        }
        roll_back(client, &self.service, to_version, detached, options).await
    }
}

/// Rolls back to `to_version` and waits for convergence. Version 0 swaps the current and previous
/// specs.
pub async fn roll_back(
    client: &Client,
    reference: &str,
    to_version: u64,
    detached: bool,
    options: WaitOptions,
) -> Result<()> {
    let result = client.roll_back_service(reference, to_version).await;
    let ServiceUpdate { service, warnings } =
        result.map_err(|error| client.convert_error(error))?;
    print_warnings(&warnings);
    output::line(reference)?;

    if detached || is_cron_job(&service) {
        return Ok(());
    }
    let target = WaitTarget::written(&service).rolling_back();
    progress::wait(client, vec![target], options).await
}
