//! `swarmctl service scale`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_client::operation::{ServiceUpdate, scale, update_request};
use swarm_client::rollout::WaitTarget;

use super::{find, is_cron_job, print_warnings};
use crate::client::Client;
use crate::error::join_errors;
use crate::input::accept::AcceptFlag;
use crate::output;
use crate::view::dry_run::{self, Change};
use crate::view::progress::{self, TimeoutFlag};

#[derive(Args, Debug)]
pub struct ScaleFlags {
    /// Show task placement and scheduling errors without applying any changes
    #[arg(long)]
    dry_run: bool,
    /// Return without waiting for the tasks to converge
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    detach: Option<bool>,
    #[command(flatten)]
    timeout: TimeoutFlag,
    #[command(flatten)]
    accept: AcceptFlag,
    /// Services and their desired replica counts
    #[arg(value_name = "SERVICE=N", required = true, value_parser = parse_scale_arg)]
    services: Vec<(String, u64)>,
}

fn parse_scale_arg(text: &str) -> Result<(String, u64)> {
    if let Some((name, replicas)) = text.split_once('=')
        && !name.is_empty()
        && let Ok(replicas) = replicas.parse()
    {
        return Ok((name.to_owned(), replicas));
    }
    bail!("expected SERVICE=NUMBER")
}

impl ScaleFlags {
    /// Scales the services and waits for them to converge.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        if self.dry_run {
            let mut changes = Vec::new();
            for (reference, replicas) in &self.services {
                let service = find(client, reference).await?;
                let request = update_request(&service, |spec| scale(spec, *replicas))?;
                changes.push(Change::UpdateService(request));
            }
            return dry_run::simulate_and_print(client, dry_run::batch(changes)).await;
        }

        let mut targets = Vec::new();
        let mut errors = Vec::new();
        for (reference, replicas) in &self.services {
            match client.scale_service(reference, *replicas).await {
                Ok(ServiceUpdate { service, warnings }) => {
                    print_warnings(&warnings);
                    output::line(format_args!("{reference} scaled to {replicas}"))?;
                    if !is_cron_job(&service) {
                        targets.push(WaitTarget::written(&service));
                    }
                }
                Err(error) => errors.push(client.convert_error(error).context(reference.clone())),
            }
        }

        if !self.detach.unwrap_or(false)
            && !targets.is_empty()
            && let Err(error) =
                progress::wait(client, targets, self.timeout.to_wait_options(false)).await
        {
            errors.push(error);
        }

        // Preserve the exit code of a single error.
        if errors.len() == 1 {
            return Err(errors.remove(0));
        }
        join_errors(errors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_service_and_replica_count() {
        assert_eq!(parse_scale_arg("web=3").unwrap(), ("web".into(), 3));
        for invalid in ["web", "web=", "=3", "web=-1", "web=x"] {
            assert!(parse_scale_arg(invalid).is_err(), "{invalid}");
        }
    }
}
