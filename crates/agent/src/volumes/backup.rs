//! Backups. The first applicable method makes the data consistent: the snapshot of a stack, a dump
//! command, a clone of the paused containers' files, or stopping the tasks for a final round.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use swarm_api::{BackupConsistency, VolumeStage};
use swarm_engine::volume::ScratchDir;
use swarm_engine::{ContainerState, ExecSpec, MountKind};
use swarm_spec::volume::command_scope;
use swarm_volume::job::{
    Command, ErrorKind, Event, Expected, Job, JobError, Moment, Protected, Repository, Rounds,
};
use swarm_volume::worker::Worker;
use tokio::time::timeout;

use super::command::{self, CommandError};
use super::context::RepositoryAccess;
use super::operation::{Operation, failure, ignore_progress};
use super::ownership::while_owner;
use super::plan::current_copy;
use super::repository::{to_backup, to_job_retention};
use crate::task_label::task_id_of;

/// Timeout for the `before` command.
const DUMP_TIMEOUT: Duration = Duration::from_secs(3600);
/// Timeout for pruning after the operation, which can no longer be canceled, and delays the next one.
const PRUNE_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
/// Maximum captured output of the `before` command, in bytes.
const MAX_OUTPUT_LEN: usize = 1 << 20;
/// Maximum time for which containers are paused.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The files to back up, and the method that has made them consistent.
enum Source {
    /// The volume's part of a snapshot.
    Snapshot(PathBuf),
    /// The volume, into which a command has written a dump.
    Dump,
    /// A clone of the volume.
    Freeze(ScratchDir),
    /// The volume, whose tasks must stop for the final round.
    Stop,
}

/// Backs up the current copy and applies the retention policy, which is called *pruning*. If the
/// tasks were stopped for the backup, returns a future that prunes, for the caller to run after the
/// operation, so that pruning does not delay their restart.
pub async fn run(operation: &Operation) -> Result<Option<BoxFuture<'static, ()>>, JobError> {
    let result = while_owner(&operation.context, operation.volume.id(), back_up(operation)).await;
    result.map_err(failure)?
}

async fn back_up(operation: &Operation) -> Result<Option<BoxFuture<'static, ()>>, JobError> {
    let dir = operation.current_data_dir().await?;
    let (mut repository, access) = operation.open_repository().await?;
    if operation.spec.new_repository {
        repository.expected = Expected::Nothing;
        repository.last_backup_at = None;
    }

    prepare_repository(operation, repository.clone()).await?;
    let source = choose_source(operation, &dir).await?;
    let mut warnings = store(operation, repository.clone(), dir, source).await?;

    let mut follow_up = None;
    if operation.is_finalizing() {
        let prune = prune_after_operation(operation.clone(), repository, access, warnings.clone());
        follow_up = Some(prune.boxed());
    } else {
        warnings.extend(prune(operation, repository).await?);
    }

    operation.report_warning(&warnings.join("; "));
    operation.report_stage(VolumeStage::Finished);
    Ok(follow_up)
}

/// Opens or creates the repository, before any task is disturbed.
async fn prepare_repository(operation: &Operation, repository: Repository) -> Result<(), JobError> {
    match operation.run_without_progress(&Job::Prepare { repository }).await {
        Err(error) if error.kind == ErrorKind::NotFound => Err(failure(format!(
            "{error}; to start over, run 'swarmctl volume backup create --new-repository {}'",
            operation.name()
        ))),
        result => result,
    }
}

/// Creates the snapshot, reports it, and returns the job's warnings. `dir` is the directory of the
/// volume.
async fn store(
    operation: &Operation,
    repository: Repository,
    dir: PathBuf,
    source: Source,
) -> Result<Vec<String>, JobError> {
    let (consistency, source_dir, rounds) = match &source {
        Source::Snapshot(copy) => (BackupConsistency::Snapshot, copy.clone(), Rounds::One),
        Source::Dump => (BackupConsistency::Dump, dir, Rounds::One),
        Source::Freeze(clone) => (BackupConsistency::Freeze, clone.path(), Rounds::One),
        Source::Stop => (BackupConsistency::Stop, dir, Rounds::UntilFinalize),
    };
    let job = Job::Backup {
        repository,
        source: source_dir,
        rounds,
        accept_shrink: operation.spec.accept_shrink,
        exclude: operation.spec.exclude.clone(),
        hostname: operation.volume.hostname.clone(),
        consistency: consistency.name().to_owned(),
    };

    let mut worker = Worker::start(&operation.context.program, &job).await?;
    if rounds == Rounds::UntilFinalize {
        stop_tasks_after_upload(operation, &mut worker).await?;
        worker.send(Command::Finalize).await;
    }

    let mut warnings = Vec::new();
    let on_progress = |done, total| operation.report_bytes(done, total);
    let snapshot = worker.wait_with_warnings(on_progress, &mut warnings).await?.pop();
    let snapshot = snapshot.ok_or_else(|| failure("the job did not return a snapshot"))?;
    operation.report_backup(to_backup(snapshot));
    Ok(warnings)
}

/// Waits until `worker` has uploaded the files of the running tasks, and then has the tasks stopped.
async fn stop_tasks_after_upload(
    operation: &Operation,
    worker: &mut Worker,
) -> Result<(), JobError> {
    // After a restart of the daemon, the tasks may be stopped already.
    while !operation.is_finalizing() {
        match worker.next_event().await {
            Event::Progress { done_bytes, total_bytes } => {
                operation.report_bytes(done_bytes, total_bytes);
            }
            Event::Converged => break,
            Event::Failed(error) => return Err(error),
            _ => {}
        }
    }

    operation.check_no_standalone_users()?;
    operation.prepare_fence().await?;
    operation.report_stage(VolumeStage::AwaitingStop);
    operation.fence_when_stopped().await
}

/// Prunes while it holds the repository, and amends the result of the operation if that fails.
async fn prune_after_operation(
    operation: Operation,
    repository: Repository,
    access: RepositoryAccess,
    mut warnings: Vec<String>,
) {
    let pruned =
        while_owner(&operation.context, operation.volume.id(), prune(&operation, repository));
    let result = match timeout(PRUNE_TIMEOUT, pruned).await {
        Ok(Ok(result)) => result,
        // The next backup prunes, on whichever node has the volume then.
        Ok(Err(reason)) => {
            tracing::info!(volume = operation.name(), %reason, "stopped deleting old backups");
            return;
        }
        Err(_) => Ok(Some("timed out deleting old backups".to_owned())),
    };
    drop(access);

    let (stage, message) = match result {
        Ok(None) => return,
        Ok(Some(warning)) => {
            warnings.push(warning);
            (VolumeStage::Finished, warnings.join("; "))
        }
        Err(error) => (VolumeStage::Failed, error.message),
    };
    // The managers ignore a second report of the same stage while the operation is in progress.
    operation.wait_until_ended().await;
    operation.amend(stage, &message);
}

/// Returns the first possible method for the volume in `source`, and writes the dump or the clone.
async fn choose_source(operation: &Operation, source: &Path) -> Result<Source, JobError> {
    if let Some(snapshot) = &operation.spec.snapshot {
        return Ok(Source::Snapshot(operation.snapshot_data_dir(&snapshot.id).await?));
    }

    // If the daemon restarted during this backup, the tasks may already be stopping. The two
    // methods that need no stop are then skipped.
    if !operation.is_finalizing() {
        let lock = operation.context.lock_volume(operation.volume.id()).await;
        if operation.spec.before.is_empty() {
            match clone_paused(operation, source).await {
                Ok(Some(clone)) => return Ok(Source::Freeze(clone)),
                Ok(None) => {}
                Err(error) => tracing::warn!(
                    volume = operation.name(), %error,
                    "failed to clone volume; stopping its tasks for the backup"
                ),
            }
        } else if let Some(container) = dump_container(operation)? {
            // A standby refresh must not hide the container, but merely delays a running command.
            drop(lock);

            dump(operation, &container).await?;
            return Ok(Source::Dump);
        }
    }

    operation.check_no_standalone_users()?;
    Ok(Source::Stop)
}

/// Returns the running task container for the `before` command. If several use the volume, prefers
/// one of the service that declares the command, and then one that can write. Fails if tasks
/// are running, but the command was authorized for none of them.
fn dump_container(operation: &Operation) -> Result<Option<ContainerState>, JobError> {
    let name = operation.name();
    let copy = current_copy(&operation.volume);

    let mut users = operation.context.engine.running_containers_using(name);
    users.retain(|user| !user.is_paused && user.spec().volume_copies.get(name) == Some(&copy));
    let Some(first) = users.first().map(|user| user.name.clone()) else { return Ok(None) };

    users.retain(|user| is_authorized(operation, user));
    match users.into_iter().max_by_key(|user| dump_rank(operation, user)) {
        Some(container) => Ok(Some(container)),
        None => Err(failure(command::unauthorized("'before'", &first))),
    }
}

/// Returns whether the `before` command may run in `container`. That is not the case if its task
/// is no longer assigned, because its rights are then unknown.
fn is_authorized(operation: &Operation, container: &ContainerState) -> bool {
    let assignments = operation.context.assignments.borrow().clone().unwrap_or_default();
    let task = task_id_of(container).and_then(|id| assignments.tasks.get(id));
    task.is_some_and(|task| command_scope::allows(&operation.spec, task))
}

/// Suitability of a mount for the `before` command. Fields are compared in order, and `true` wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DumpRank {
    declares_command: bool,
    is_writable: bool,
}

/// Ranks a container by its best mount of the volume.
fn dump_rank(operation: &Operation, container: &ContainerState) -> Option<DumpRank> {
    let declares_command = container.name.starts_with(&format!("{}.", operation.spec.service));

    let mut best = None;
    for mount in &container.spec().mounts {
        if let MountKind::Volume { name, read_only, .. } = &mount.kind
            && name == operation.name()
        {
            best = best.max(Some(DumpRank { declares_command, is_writable: !read_only }));
        }
    }
    best
}

async fn dump(operation: &Operation, container: &ContainerState) -> Result<(), JobError> {
    let spec = ExecSpec {
        cmd: command::shell_args(&operation.spec.before),
        timeout: Some(DUMP_TIMEOUT),
        max_output: MAX_OUTPUT_LEN,
        ..ExecSpec::default()
    };
    let result = match operation.context.engine.exec(&container.id, spec).await {
        Ok(result) if result.timed_out => {
            Err(CommandError::timed_out(DUMP_TIMEOUT, &result.output))
        }
        Ok(result) => command::check_exit(result.code, &result.output),
        Err(error) => Err(CommandError::Start(error.short_message())),
    };

    let task = &container.name;
    result
        .map_err(|reason| failure(format!("the 'before' command failed in task {task}: {reason}")))
}

/// Clones the volume, and pauses its containers if they are writing to it. Returns `None` if the
/// filesystem has no reflinks.
pub async fn clone_paused(
    operation: &Operation,
    source: &Path,
) -> Result<Option<ScratchDir>, JobError> {
    let engine = &operation.context.engine;
    if !engine.volumes().supports_reflinks().await {
        return Ok(None);
    }

    let clone = engine.volumes().scratch_dir().await.map_err(failure)?;
    let job =
        Job::Reflink { source: source.to_owned(), destination: clone.path(), moment: Moment::Any };

    // Starting and confining the process would otherwise be part of the pause. So would writing the
    // cached data to disk, which precedes the cloning of a file.
    let mut worker = Worker::start(&operation.context.program, &job).await?;
    if !worker.needs_pause().await? {
        return Ok(Some(clone));
    }
    engine.volumes().sync().await.map_err(failure)?;

    let pause =
        engine.pause_volume_users(&[operation.name()], PAUSE_TIMEOUT).await.map_err(failure)?;
    worker.send(Command::Finalize).await;
    let cloned = timeout(PAUSE_TIMEOUT, worker.wait(ignore_progress)).await;
    cloned.map_err(|_| failure(format!("timed out after {PAUSE_TIMEOUT:?}")))??;

    if !pause.is_intact() {
        return Err(failure("a container was started or unpaused during the clone"));
    }
    Ok(Some(clone))
}

/// Checks the repository, and deletes the backups that the policy does not keep. A failure is
/// returned as a warning, unless it means that the new backup may be damaged.
async fn prune(operation: &Operation, repository: Repository) -> Result<Option<String>, JobError> {
    let retention = operation.spec.retention.map(to_job_retention);
    // Every later backup may be corrupt, and every later dump truncated, without any sign of it.
    let non_empty = |id: &String| Some(id.clone()).filter(|id| !id.is_empty());
    let protected = Protected {
        verified_id: non_empty(&operation.volume.verified_backup_id),
        loaded_id: non_empty(&operation.volume.loaded_backup_id),
    };

    let now = (operation.context.retention_time)();
    let job = Job::Forget { repository, retention, protected, now };
    match operation.run_without_progress(&job).await {
        Ok(()) => Ok(None),
        Err(error) if error.kind == ErrorKind::Corrupt => Err(error),
        Err(error) => Ok(Some(format!("failed to delete old backups: {error}"))),
    }
}
