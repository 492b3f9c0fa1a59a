//! Backups. The first applicable method makes the data consistent: a dump command, a clone of the paused containers' files,
//! or stopping the tasks.

use std::path::Path;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use swarm_api::{BackupConsistency, BackupRetention, VolumeStage};
use swarm_engine::volume::ScratchDir;
use swarm_engine::{ContainerState, ExecResult, ExecSpec, MountKind};
use swarm_volume::job::{Job, JobError, Repository, Retention};
use swarm_volume::worker::Worker;
use tokio::time::timeout;

use super::operation::{Operation, failure};
use super::plan::current_copy;
use super::repository::to_backup;

/// Timeout for the `before` command.
const DUMP_TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum captured output of the `before` command, in bytes.
const MAX_OUTPUT_LEN: usize = 1 << 20;
/// Bytes at the end of the captured output that are included in an error.
const OUTPUT_TAIL_LEN: usize = 400;
/// Maximum time for which containers are paused.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Backs up the current copy and applies the retention policy. If the tasks were stopped, returns the pruning instead, so
/// that it does not delay their restart.
pub async fn run(operation: &Operation) -> Result<Option<BoxFuture<'static, ()>>, JobError> {
    let source = operation.current_data_dir().await?;
    let (repository, mut access) = operation.open_repository().await?;
    operation.run_step(&Job::Prepare { repository: repository.clone() }).await?;
    let (consistency, clone) = make_consistent(operation, &source).await?;
    let job = Job::Backup {
        repository: repository.clone(),
        source: clone.as_ref().map_or(source, ScratchDir::path),
        hostname: operation.volume.hostname.clone(),
        consistency: consistency.name().to_owned(),
    };
    operation.report_backup(to_backup(operation.run_job(&job).await?));
    drop(clone);
    let (previous_error, mut follow_up) = (access.prune_error.take(), None);
    if let Some(retention) = &operation.spec.retention {
        let prune = prune(operation, repository, retention);
        if operation.is_finalizing() {
            // The operation ends before the pruning does, so the next backup reports the error.
            operation.report_warning(&previous_error.unwrap_or_default());
            let volume = operation.name().to_owned();
            let record = move |result: Result<(), String>| {
                if let Err(error) = &result {
                    tracing::warn!(volume, error, "failed to prune backups");
                }
                let mut access = access;
                *access.prune_error = result.err();
            };
            follow_up = Some(prune.map(record).boxed());
        } else if let Err(error) = prune.await {
            operation.report_warning(&error);
        }
    }
    operation.report_stage(VolumeStage::Finished);
    Ok(follow_up)
}

/// Returns the method that was applied, and the clone to back up in place of the volume if there is one.
async fn make_consistent(
    operation: &Operation,
    source: &Path,
) -> Result<(BackupConsistency, Option<ScratchDir>), JobError> {
    // After a daemon restart, the tasks may already be stopping.
    if !operation.is_finalizing() {
        if operation.spec.before.is_empty() {
            match clone_paused(operation, source).await {
                Ok(Some(clone)) => return Ok((BackupConsistency::Freeze, Some(clone))),
                Ok(None) => {}
                Err(error) => tracing::warn!(
                    volume = operation.name(), %error,
                    "failed to clone volume; stopping its tasks for the backup"
                ),
            }
        } else if let Some(container) = dump_container(operation) {
            dump(operation, &container).await?;
            return Ok((BackupConsistency::Dump, None));
        }
    }
    operation.check_no_standalone_users()?;
    operation.report_stage(VolumeStage::AwaitingStop);
    operation.fence_when_stopped().await?;
    Ok((BackupConsistency::Stop, None))
}

/// Returns the running task container for the `before` command. If several use the volume, prefers one whose mount declares
/// the command, and then one that can write.
fn dump_container(operation: &Operation) -> Option<ContainerState> {
    let (name, copy) = (operation.name(), current_copy(&operation.volume));
    let rank = |container: &ContainerState| {
        let mounts = container.spec().mounts.iter().filter_map(|mount| match &mount.kind {
            MountKind::Volume { name: source, labels, read_only, .. } if source == name => {
                Some((labels.values().any(|value| *value == operation.spec.before), !read_only))
            }
            _ => None,
        });
        mounts.max()
    };
    let mut users = operation.context.engine.running_containers_using(name);
    users.retain(|user| !user.is_paused && user.spec().volume_copies.get(name) == Some(&copy));
    users.into_iter().max_by_key(rank)
}

async fn dump(operation: &Operation, container: &ContainerState) -> Result<(), JobError> {
    let cmd = vec!["/bin/sh".to_owned(), "-c".to_owned(), operation.spec.before.clone()];
    let (timeout, max_output) = (Some(DUMP_TIMEOUT), MAX_OUTPUT_LEN);
    let spec = ExecSpec { cmd, timeout, max_output, ..ExecSpec::default() };
    let result = operation.context.engine.exec(&container.id, spec).await;
    let result = result.map_err(|error| error.short_message()).and_then(|r| dump_outcome(&r));
    let task = &container.name;
    result.map_err(|reason| failure(format!("pre-backup command failed in task {task}: {reason}")))
}

/// Returns an error with the exit status and the end of the output if the command failed.
fn dump_outcome(result: &ExecResult) -> Result<(), String> {
    let status = match result {
        ExecResult { timed_out: true, .. } => format!("timed out after {DUMP_TIMEOUT:?}"),
        ExecResult { code: 0, .. } => return Ok(()),
        ExecResult { code, .. } => format!("exit code {code}"),
    };
    let output = result.output.trim_ascii();
    let tail = String::from_utf8_lossy(&output[output.len().saturating_sub(OUTPUT_TAIL_LEN)..]);
    let tail = swarm_api::sanitize::escape_single_line(&tail);
    Err(if tail.is_empty() { status } else { format!("{status}: {tail}") })
}

/// Clones the volume while its containers are paused. Returns `None` if the filesystem has no reflinks.
async fn clone_paused(
    operation: &Operation,
    source: &Path,
) -> Result<Option<ScratchDir>, JobError> {
    let engine = &operation.context.engine;
    if !engine.volumes().supports_reflinks().await {
        return Ok(None);
    }
    let clone = engine.volumes().scratch_dir().await.map_err(failure)?;
    let job = Job::Reflink { source: source.to_owned(), destination: clone.path() };
    let pause = engine.pause_volume_users(operation.name()).await.map_err(failure)?;
    let cloned = timeout(PAUSE_TIMEOUT, operation.run_step(&job)).await;
    cloned.map_err(|_| failure(format!("timed out after {PAUSE_TIMEOUT:?}")))??;
    if !pause.is_intact() {
        return Err(failure("a container was started or unpaused during the clone"));
    }
    Ok(Some(clone))
}

/// Returns a future that deletes the backups that `retention` does not keep.
fn prune(
    operation: &Operation,
    repository: Repository,
    retention: &BackupRetention,
) -> impl Future<Output = Result<(), String>> + Send + use<> {
    let BackupRetention { last, hourly, daily, weekly, monthly, yearly } = *retention;
    let retention = Retention { last, hourly, daily, weekly, monthly, yearly };
    let (program, job) = (operation.context.program.clone(), Job::Forget { repository, retention });
    async move {
        let forget = async { Worker::start(&program, &job).await?.wait(|_, _| {}).await };
        forget.await.map(drop).map_err(|error| format!("failed to delete old backups: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dump_error_includes_end_of_output() {
        let output = format!("{}\nrole does not exist\n", "x".repeat(5000)).into_bytes();
        let error = dump_outcome(&ExecResult { code: 2, output, timed_out: false }).unwrap_err();
        assert!(error.starts_with("exit code 2: ") && error.ends_with("role does not exist"));
        assert!(error.len() < 2 * OUTPUT_TAIL_LEN && !error.contains('\n'), "{error}");
    }
}
