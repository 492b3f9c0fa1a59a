//! Waits for a volume operation and then for the volume's services. The operation is polled by ID,
//! so the wait continues across leader changes.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::object::Stored;
use swarm_api::{
    Backup, BackupConsistency, Service, VolumeOperation, VolumeOperationKind, VolumePhase,
};
use swarm_client::rollout::WaitTarget;
use swarm_client::volume::describe_result;
use swarm_rpc::VolumeOperationResponse;
use tokio::time::sleep;

use super::lookup::{find_managed, find_services};
use crate::client::Client;
use crate::error::interrupted;
use crate::output;
use crate::output::redraw::StatusLines;
use crate::view::progress::{self, TimeoutFlag};
use crate::view::volume_progress;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

// The `--detach` option.
#[derive(Args, Debug)]
pub struct DetachFlag {
    /// Print the operation ID and exit instead of waiting for the operation
    #[arg(short, long)]
    detach: bool,
}

/// Result of a successful operation.
#[derive(Default)]
pub struct Outcome {
    /// Names of the volumes, starting with the requested one.
    pub volumes: Vec<String>,
    /// Node that has the volumes.
    pub hostname: String,
    /// Backup that was created, restored or verified.
    pub backup: Backup,
    /// Whether the operation had a command that loads a dump.
    pub has_restore_command: bool,
    /// Whether a verification ran the service's health check on the restored data.
    pub has_health_check: bool,
    /// Names of the services whose tasks the operation stopped.
    stopped_services: BTreeSet<String>,
    /// Error of a backup's retention policy, which does not fail the backup.
    retention_error: String,
}

impl DetachFlag {
    /// Waits for the operation, prints its result with `describe`, and waits for the services that
    /// it stopped. Ctrl-C interrupts the wait but does not cancel the operation.
    pub async fn wait(
        &self,
        client: &Client,
        started: VolumeOperationResponse,
        describe: impl FnOnce(&Outcome) -> String,
    ) -> Result<()> {
        if self.detach {
            return Ok(output::line(&started.operation_id)?);
        }

        let names: Vec<String> =
            started.volumes.iter().map(|volume| volume.name().to_owned()).collect();
        let name = names.first().context("manager response contains no volume")?;
        let client = &client.with_leader_wait(None);

        let outcome = tokio::select! {
            outcome = poll_until_ended(client, &names, &started.operation_id) => outcome?,
            _ = tokio::signal::ctrl_c() => {
                output::diagnostic(format_args!(
                    "Operation continuing in background.\nUse `swarmctl volume ls` to check \
                     progress, or `swarmctl volume cancel {name}` to cancel it."
                ));
                return Err(interrupted());
            }
        };

        output::line(describe(&outcome))?;
        if let Some(shrink) = outcome.backup.describe_shrink() {
            output::diagnostic(format_args!(
                "warning: {shrink}, so it displaces no other backups: if the data is complete, \
                 run 'swarmctl volume backup create --accept-shrink {name}'"
            ));
        }
        if !outcome.retention_error.is_empty() {
            output::diagnostic(format_args!("warning: {}", outcome.retention_error));
        }
        wait_for_services(client, outcome.stopped_services.into_iter().collect()).await
    }
}

/// Shows the progress until the operation has succeeded for all volumes. Fails if it fails or is
/// canceled.
async fn poll_until_ended(client: &Client, names: &[String], id: &str) -> Result<Outcome> {
    let mut display = StatusLines::new();
    loop {
        let mut outcome = Outcome::default();
        let mut lines = Vec::new();

        for name in names {
            let context = "failed to track progress (the operation continues in the background)";
            let summary = find_managed(client, name).await.context(context)?;
            let summary = summary.with_context(|| format!("volume {name} was removed"))?;
            let operation = summary.volume.as_ref().and_then(|volume| volume.find_operation(id));
            let operation = operation.with_context(|| {
                format!("operation {id} is no longer in the history of volume {name}")
            })?;

            match operation.phase() {
                VolumePhase::Preparing | VolumePhase::Finalizing => {
                    lines.push(volume_progress::line(name, operation, display.is_terminal()));
                }
                VolumePhase::Succeeded => {
                    outcome.add(name, &summary.hostname, &summary.services, operation);
                }
                VolumePhase::Failed | VolumePhase::Canceled => {
                    bail!("{}", describe_result(name, operation));
                }
            }
        }

        let has_ended = lines.is_empty();
        display.update(&[], lines)?;
        if has_ended {
            return Ok(outcome);
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Outcome {
    fn add(&mut self, name: &str, hostname: &str, services: &[String], ended: &VolumeOperation) {
        self.volumes.push(name.to_owned());
        hostname.clone_into(&mut self.hostname);

        self.has_restore_command = !ended.restore_command.is_empty();
        self.has_health_check = ended.check_health;

        let progress = ended.progress.as_ref();
        self.backup = progress.and_then(|progress| progress.backup.clone()).unwrap_or_default();
        let is_backup = ended.kind() == VolumeOperationKind::Backup;
        if is_backup && let Some(progress) = progress {
            self.retention_error.clone_from(&progress.error);
        }

        let is_stop_backup = is_backup && self.backup.consistency() == BackupConsistency::Stop;
        if ended.kind().creates_generation() || is_stop_backup {
            self.stopped_services.extend(services.iter().cloned());
        }
    }
}

/// Waits until the services with these names are running again.
pub async fn wait_for_services(client: &Client, names: Vec<String>) -> Result<()> {
    let services = find_services(client, names).await?;
    let targets: Vec<WaitTarget> = services.iter().filter_map(wait_target).collect();
    if targets.is_empty() {
        return Ok(());
    }

    let names = targets.iter().map(|target| target.name.as_str()).collect::<Vec<_>>().join(", ");
    output::diagnostic(format_args!("waiting for the tasks of {names} to start"));
    let result = progress::wait(client, targets, TimeoutFlag::default().to_wait_options(true));
    result.await.context("the operation succeeded, but a service did not converge")?;

    output::diagnostic(format_args!("the tasks of {names} are running"));
    Ok(())
}

/// Returns the condition under which the service is running again. Jobs and paused updates may
/// never converge.
fn wait_target(service: &Service) -> Option<WaitTarget> {
    if service.is_job() || service.is_update_paused() {
        return None;
    }

    Some(WaitTarget::restarted(&service.id, service.name()))
}

#[cfg(test)]
mod tests {
    use swarm_api::VolumeProgress;

    use super::*;

    #[test]
    fn waits_only_for_services_that_were_stopped() {
        for (kind, consistency, expected) in [
            (VolumeOperationKind::Move, BackupConsistency::Unknown, 1),
            (VolumeOperationKind::Restore, BackupConsistency::Dump, 1),
            (VolumeOperationKind::Backup, BackupConsistency::Stop, 1),
            (VolumeOperationKind::Backup, BackupConsistency::Dump, 0),
            (VolumeOperationKind::Verify, BackupConsistency::Stop, 0),
        ] {
            let backup = Some(Backup { consistency: consistency.into(), ..Backup::default() });
            let progress = Some(VolumeProgress { backup, ..Default::default() });
            let operation = VolumeOperation { kind: kind.into(), progress, ..Default::default() };
            let mut outcome = Outcome::default();
            outcome.add("db", "w1", &["web".to_owned()], &operation);
            assert_eq!(outcome.stopped_services.len(), expected, "{kind:?} {consistency:?}");
        }
    }
}
