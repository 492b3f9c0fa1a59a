//! `swarmctl service rollback`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::{Service, UpdateServiceRequest};

use super::{UpdateResult, find, is_cron_job, print_warnings};
use crate::client::{Client, call};
use crate::dry_run::{self, Change};
use crate::output;
use crate::progress::{self, TimeoutFlag, WaitOptions, WaitTarget};
use crate::retry::Retry;

/// Options for `service rollback`.
#[derive(Args, Debug)]
pub struct RollbackFlags {
    /// Version to restore, as listed by 'service history' (default: the previous version). The replica count is preserved
    #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u64).range(1..))]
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
    /// Service name or ID
    #[arg(value_name = "SERVICE")]
    service: String,
}

impl RollbackFlags {
    /// Rolls back the service and waits for it to converge.
    pub async fn run(self, client: &Client) -> Result<()> {
        let options = self.timeout.to_wait_options(self.quiet);
        let (to_version, detached) = (self.to.unwrap_or(0), self.detach.unwrap_or(false));
        if self.dry_run {
            let request = rollback_request(&find(client, &self.service).await?, to_version)?;
            return dry_run::simulate_and_print(client, Change::UpdateService(request)).await;
        }
        roll_back(client, &self.service, to_version, detached, options).await
    }
}

/// Rolls back to `to_version` and waits for convergence. Version 0 swaps the current and previous specs.
pub async fn roll_back(
    client: &Client,
    reference: &str,
    to_version: u64,
    detached: bool,
    options: WaitOptions,
) -> Result<()> {
    let UpdateResult { service, warnings } = start_rollback(client, reference, to_version).await?;
    print_warnings(&warnings);
    output::line(reference)?;
    if detached || is_cron_job(&service) {
        return Ok(());
    }
    let target = WaitTarget::roll_back(&service.id, service.spec_name());
    progress::wait(client, vec![target], options).await
}

/// Starts a rollback, retrying on version conflicts.
pub async fn start_rollback(
    client: &Client,
    reference: &str,
    to_version: u64,
) -> Result<UpdateResult> {
    let mut service = find(client, reference).await?;
    let mut retry = Retry::new();
    loop {
        match call!(client, update_service, rollback_request(&service, to_version)?) {
            Ok(response) => {
                let service = response.service.unwrap_or(service);
                return Ok(UpdateResult { service, warnings: response.warnings });
            }
            Err(error) => retry.backoff(error, format_args!("service {reference}")).await?,
        }
        let current = find(client, reference).await?;
        // If the conflict was caused by a spec change, fail instead of silently reverting that change. Any other
        // conflict only reflects update progress, so retrying is safe.
        if current.spec != service.spec {
            bail!(
                "service {reference} was modified concurrently: check 'swarmctl service history \
                 {reference}' and try again"
            );
        }
        service = current;
    }
}

/// Builds the request to roll back to `to_version`, or to the previous spec if `to_version` is 0.
pub fn rollback_request(service: &Service, to_version: u64) -> Result<UpdateServiceRequest> {
    if to_version == 0 && service.previous_spec.is_none() {
        bail!("service {} does not have a previous spec", service.spec_name());
    }
    Ok(UpdateServiceRequest {
        service_id: service.id.clone(),
        version: service.meta.as_ref().and_then(|m| m.version),
        spec: None,
        rollback: to_version == 0,
        rollback_to: to_version,
        registry_auth: None,
    })
}
