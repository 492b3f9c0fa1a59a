//! Restores of a backup: into a new generation of the volume, into a snapshot, or into a temporary
//! directory to verify it. The policy's restore command loads a dump before any task sees it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::{BackupConsistency, Task, VolumeStage};
use swarm_spec::volume::command_scope;
use swarm_volume::job::{Job, JobError};
use tokio::time::timeout;

use super::command;
use super::operation::{Operation, failure, min_free_bytes};
use super::plan::current_copy;
use super::repository::to_backup;
use super::trial::{Trial, TrialEnd, Trials};

/// Time for the managers to assign a task of the policy's service to this node.
const TASK_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the restore command, and for the service to become healthy.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// Restores into a staged copy. The current copy is not modified.
pub async fn restore(operation: &Operation, trials: &dyn Trials) -> Result<(), JobError> {
    if !operation.open_new_copy().await?.is_sealed {
        operation.check_replaceable().await?;
        fill_new_copy(operation, trials).await?;
    }

    operation.check_replaceable().await?;
    operation.report_stage(VolumeStage::AwaitingStop);
    operation.wait_until_finalizing().await;

    // A container that started on the local copy would prevent its replacement after the commit.
    let store = operation.context.engine.volumes();
    let current = current_copy(&operation.volume);
    if store.get_copy(operation.name(), &current).await.is_ok() {
        operation.fence_when_stopped().await?;
    }

    operation.report_stage(VolumeStage::Finished);
    Ok(())
}

/// Restores into a copy that becomes part of a snapshot.
pub async fn download(operation: &Operation, trials: &dyn Trials) -> Result<(), JobError> {
    if !operation.open_new_copy().await?.is_sealed {
        fill_new_copy(operation, trials).await?;
    }

    operation.report_stage(VolumeStage::Finished);
    Ok(())
}

async fn fill_new_copy(operation: &Operation, trials: &dyn Trials) -> Result<(), JobError> {
    // An interrupted restore cannot be resumed.
    operation.delete_new_copy().await?;
    restore_into(operation, trials, &operation.open_new_copy().await?.data_dir).await?;
    operation.seal_new_copy().await
}

/// Restores into a temporary directory, which is then deleted.
pub async fn verify(operation: &Operation, trials: &dyn Trials) -> Result<(), JobError> {
    let scratch = operation.context.engine.volumes().scratch_dir().await.map_err(failure)?;
    restore_into(operation, trials, &scratch.path()).await?;
    if operation.spec.check_health {
        check_health(operation, trials, &scratch.path()).await?;
    }

    operation.report_stage(VolumeStage::Finished);
    Ok(())
}

async fn restore_into(
    operation: &Operation,
    trials: &dyn Trials,
    dir: &Path,
) -> Result<(), JobError> {
    let (repository, access) = operation.open_repository().await?;
    let snapshot = Some(operation.spec.backup_id.clone()).filter(|id| !id.is_empty());
    let min_free_bytes = min_free_bytes(dir).await?;
    let job = Job::Restore { repository, snapshot, destination: dir.to_owned(), min_free_bytes };

    let backup = to_backup(operation.run_snapshot_job(&job).await?);
    let is_dump = backup.consistency() == BackupConsistency::Dump;
    operation.report_backup(backup);
    drop(access);

    // The other kinds of backups have consistent files, and at most an outdated dump.
    if is_dump && !operation.spec.restore_command.is_empty() {
        load_dump(operation, trials, dir).await?;
    }
    Ok(())
}

async fn load_dump(operation: &Operation, trials: &dyn Trials, dir: &Path) -> Result<(), JobError> {
    let args = command::shell_args(&operation.spec.restore_command);
    let result = match run_trial(operation, trials, dir, Some(args)).await? {
        TrialEnd::Exited { code, output } => command::check_exit(code, &output),
        TrialEnd::Healthy | TrialEnd::Unhealthy { .. } | TrialEnd::NoHealthCheck => {
            return Err(failure("the restore command did not exit"));
        }
    };
    result.map_err(|reason| failure(format!("restore command failed: {reason}")))?;

    operation.context.engine.volumes().sync().await.map_err(failure)
}

/// Starts the service on the data in `dir`, and fails unless it becomes healthy.
async fn check_health(
    operation: &Operation,
    trials: &dyn Trials,
    dir: &Path,
) -> Result<(), JobError> {
    let service = &operation.spec.service;
    let problem = match run_trial(operation, trials, dir, None).await? {
        TrialEnd::Healthy => return Ok(()),
        TrialEnd::NoHealthCheck => "has no health check to verify the restored data".to_owned(),
        TrialEnd::Unhealthy { reason } => format!("is unhealthy on the restored data: {reason}"),
        TrialEnd::Exited { code, output } => {
            format!("exited with code {code} on the restored data: {}", command::tail(&output))
        }
    };
    Err(failure(format!("service {service} {problem}")))
}

/// Runs `args`, or else the service's own command, with `dir` in place of the volume.
async fn run_trial(
    operation: &Operation,
    trials: &dyn Trials,
    dir: &Path,
    args: Option<Vec<String>>,
) -> Result<TrialEnd, JobError> {
    let service = &operation.spec.service;
    let Ok(Some((task, volume))) = timeout(TASK_TIMEOUT, wait_for_task(operation)).await else {
        return Err(failure(format!(
            "service {service} has no task on this node whose image could use the restored data: \
             check that it has a replica that can run"
        )));
    };

    if args.is_some() && !command_scope::allows(&operation.spec, &task) {
        return Err(failure(command::unauthorized("restore", &task.full_name())));
    }

    let trial = Trial { task, volume, dir: dir.to_owned(), args };
    match timeout(TRIAL_TIMEOUT, trials.run(trial)).await {
        Ok(Ok(end)) => Ok(end),
        Ok(Err(error)) => Err(failure(format!("failed to run service {service}: {error}"))),
        Err(_) => Err(failure(format!("service {service} timed out on the restored data"))),
    }
}

/// Returns a task of the policy's service, and the name of the volume that the restored data stands
/// in for. That is the operation's volume, and the task usually waits for its new copy. In a restore
/// into a volume without a policy, it is the volume that was backed up.
async fn wait_for_task(operation: &Operation) -> Option<(Arc<Task>, String)> {
    let mut assignments = operation.context.assignments.clone();
    loop {
        let live = operation.context.live_assignments().unwrap_or_default();
        let mut tasks: Vec<&Arc<Task>> = live.tasks.values().collect();
        tasks.retain(|task| task.should_run() && task.service_name() == operation.spec.service);

        for name in [operation.name(), &operation.spec.source_volume] {
            let users = tasks.iter().filter(|task| task.volumes.iter().any(|b| b.name == name));
            if let Some(task) = users.max_by_key(|task| task.spec_version) {
                return Some((Arc::clone(task), name.to_owned()));
            }
        }
        assignments.changed().await.ok()?;
    }
}
