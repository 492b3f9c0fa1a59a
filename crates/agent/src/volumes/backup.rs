//! Backups. The first applicable method makes the data consistent: a dump command, a clone of the
//! paused containers' files, or stopping the tasks.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use futures::future::BoxFuture;
use swarm_api::{BackupConsistency, BackupRetention, VolumeStage};
use swarm_engine::volume::ScratchDir;
use swarm_engine::{ContainerState, ExecSpec, MountKind};
use swarm_spec::volume::command_scope;
use swarm_volume::job::{
    Command, DumpRun, ErrorKind, Event, Expected, Job, JobError, Repository, Retention,
};
use swarm_volume::worker::Worker;
use tokio::time::timeout;

use super::command::{self, CommandError};
use super::context::RepositoryAccess;
use super::operation::{Operation, failure, ignore_progress};
use super::plan::current_copy;
use super::repository::to_backup;
use crate::tasks::task_id_of;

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
    /// The volume, into which a command has written a dump.
    Dump(DumpRun),
    /// A clone of the volume.
    Freeze(ScratchDir),
    /// The volume, whose tasks are stopped.
    Stop,
}

/// Backs up the current copy and applies the retention policy, which is called *pruning*. If the
/// tasks were stopped for the backup, returns a future that prunes, for the caller to run after the
/// operation, so that pruning does not delay their restart.
pub async fn run(operation: &Operation) -> Result<Option<BoxFuture<'static, ()>>, JobError> {
    let dir = operation.current_data_dir().await?;
    let (mut repository, access) = operation.open_repository().await?;
    if operation.spec.new_repository {
        repository.expected = Expected::Nothing;
        repository.last_backup_at = None;
    }

    let mut warnings = Vec::new();
    prepare_repository(operation, repository.clone(), &mut warnings).await?;
    let source = make_consistent(operation, &dir).await?;
    store(operation, repository.clone(), dir, source, &mut warnings).await?;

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

/// Opens, creates or repairs the repository, before any task is disturbed.
async fn prepare_repository(
    operation: &Operation,
    repository: Repository,
    warnings: &mut Vec<String>,
) -> Result<(), JobError> {
    let worker = Worker::start(&operation.context.program, &Job::Prepare { repository }).await?;
    match worker.wait_with_warnings(ignore_progress, warnings).await {
        Err(error) if error.kind == ErrorKind::NotFound => Err(failure(format!(
            "{error}; to start over, run 'swarmctl volume backup --new-repository {}'",
            operation.name()
        ))),
        result => result.map(drop),
    }
}

/// Creates the snapshot and reports it. `dir` is the directory of the volume.
async fn store(
    operation: &Operation,
    repository: Repository,
    dir: PathBuf,
    source: Source,
    warnings: &mut Vec<String>,
) -> Result<(), JobError> {
    let (consistency, clone, dump) = match &source {
        Source::Dump(run) => (BackupConsistency::Dump, None, Some(*run)),
        Source::Freeze(clone) => (BackupConsistency::Freeze, Some(clone.path()), None),
        Source::Stop => (BackupConsistency::Stop, None, None),
    };
    let job = Job::Backup {
        repository,
        origin: clone.is_some().then(|| dir.clone()),
        source: clone.unwrap_or(dir),
        dump,
        accept_shrink: operation.spec.accept_shrink,
        hostname: operation.volume.hostname.clone(),
        consistency: consistency.name().to_owned(),
    };

    let worker = Worker::start(&operation.context.program, &job).await?;
    let on_progress = |done, total| operation.report_bytes(done, total);
    let snapshot = worker.wait_with_warnings(on_progress, warnings).await?.pop();
    let snapshot = snapshot.ok_or_else(|| failure("the job did not return a snapshot"))?;
    operation.report_backup(to_backup(snapshot));
    Ok(())
}

/// Prunes while it holds the repository, and amends the result of the operation if that fails.
async fn prune_after_operation(
    operation: Operation,
    repository: Repository,
    access: RepositoryAccess,
    mut warnings: Vec<String>,
) {
    let result = match timeout(PRUNE_TIMEOUT, prune(&operation, repository)).await {
        Ok(result) => result,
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

/// Applies the first possible method to the volume in `source`.
async fn make_consistent(operation: &Operation, source: &Path) -> Result<Source, JobError> {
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
            // A standby pass must not hide the container, but merely delays a running command.
            drop(lock);

            let started_at = SystemTime::now();
            dump(operation, &container).await?;
            let run = DumpRun { started_at, finished_at: SystemTime::now() };

            let check = Job::CheckDump { source: source.to_owned(), started_at };
            operation.run_without_progress(&check).await?;
            return Ok(Source::Dump(run));
        }
    }

    operation.check_no_standalone_users()?;
    operation.prepare_fence().await?;
    operation.report_stage(VolumeStage::AwaitingStop);
    operation.fence_when_stopped().await?;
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
        None => Err(failure(command::unauthorized("pre-backup", &first))),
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
    result.map_err(|reason| failure(format!("pre-backup command failed in task {task}: {reason}")))
}

/// Clones the volume while its containers are paused. Returns `None` if the filesystem has no
/// reflinks.
pub async fn clone_paused(
    operation: &Operation,
    source: &Path,
) -> Result<Option<ScratchDir>, JobError> {
    let engine = &operation.context.engine;
    if !engine.volumes().supports_reflinks().await {
        return Ok(None);
    }

    let clone = engine.volumes().scratch_dir().await.map_err(failure)?;
    let job = Job::Reflink { source: source.to_owned(), destination: clone.path() };

    // Starting and confining the process would otherwise be part of the pause. So would writing the
    // cached data to disk, which precedes the cloning of a file.
    let mut worker = Worker::start(&operation.context.program, &job).await?;
    worker.wait_for_event(Event::Converged).await?;
    engine.volumes().sync().await.map_err(failure)?;

    let pause =
        engine.pause_volume_users(operation.name(), PAUSE_TIMEOUT).await.map_err(failure)?;
    worker.send(Command::Finalize).await;
    let cloned = timeout(PAUSE_TIMEOUT, worker.wait(ignore_progress)).await;
    cloned.map_err(|_| failure(format!("timed out after {PAUSE_TIMEOUT:?}")))??;

    if !pause.is_intact() {
        return Err(failure("a container was started or unpaused during the clone"));
    }
    Ok(Some(clone))
}

/// Deletes the backups that the policy does not keep. A failure is returned as a warning, unless it
/// means that the new backup may be damaged.
async fn prune(operation: &Operation, repository: Repository) -> Result<Option<String>, JobError> {
    let Some(retention) = operation.spec.retention else { return Ok(None) };
    let BackupRetention { last, hourly, daily, weekly, monthly, yearly, min_age_seconds } =
        retention;
    let retention = Retention { last, hourly, daily, weekly, monthly, yearly, min_age_seconds };
    // Every dump since that one may be truncated without any sign of it.
    let protected_id = Some(operation.volume.loaded_backup_id.clone()).filter(|id| !id.is_empty());

    let now = (operation.context.retention_time)();
    let job = Job::Forget { repository, retention, protected_id, now };
    match operation.run_without_progress(&job).await {
        Ok(()) => Ok(None),
        Err(error) if error.kind == ErrorKind::Corrupt => Err(failure(format!(
            "{error}; the new backup may be affected, and the next one repairs the repository"
        ))),
        Err(error) => Ok(Some(format!("failed to delete old backups: {error}"))),
    }
}
