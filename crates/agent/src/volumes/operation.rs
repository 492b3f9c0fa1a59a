//! An operation (move, backup, restore or verification) in which this node participates, and the
//! steps that all kinds of operations share.
//!
//! The leader sets the operation's *phase*, and the node reports its progress as a *stage*:
//!
//! 1. In the phase `Preparing`, the node does the work that is possible while tasks are running. If
//!    it cannot finish that way, it reports the stage `AwaitingStop`.
//! 2. The leader then sets the phase `Finalizing`, and stops the volume's tasks. Once they have
//!    exited, the node *fences* the current copy, so that no container can start to write to it.
//! 3. The node reports `Finished` or `Failed`, and the leader ends the operation.
//!
//! A move or restore writes a *new copy* of the volume, which containers cannot use yet. The node
//! *seals* that copy when it is complete, and the reconciler activates it after the commit.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::text::sanitize;
use swarm_api::{
    Backup, BackupRepository, Volume, VolumeAssignment, VolumeOperation, VolumePhase,
    VolumeProgress, VolumeStage,
};
use swarm_disk::{DiskSpace, Level};
use swarm_engine::volume::{CopyId, StagedCopy};
use swarm_engine::{ContainerState, DEFAULT_STOP_GRACE_PERIOD, EngineError, Owner, WaitCondition};
use swarm_volume::job::{ErrorKind, Job, JobError, Repository, Snapshot};
use swarm_volume::worker::Worker;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::context::{Context, RepositoryAccess};
use super::plan::current_copy;
use super::predecessor::stopping_containers;
use super::report::OperationKey;
use super::repository::to_job_repository;
use crate::assignment::Assignments;

/// Time for the volume's containers to exit in addition to their grace period. Covers connection
/// draining.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for the reconciler to create or promote the current copy.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying a fence while a container is being created or another fence is being
/// lifted.
const FENCE_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Granularity of the free space that a job must leave, in bytes.
const FREE_SPACE_STEP: usize = 1 << 20;

/// An operation, with its volume as of the time that the node started it.
#[derive(Clone)]
pub struct Operation {
    pub context: Arc<Context>,
    pub volume: Volume,
    pub spec: VolumeOperation,
    repository: BackupRepository,
}

/// Returns an error that fails the operation.
pub fn failure(message: impl ToString) -> JobError {
    JobError::new(ErrorKind::Other, message.to_string())
}

impl Operation {
    /// Returns the operations in progress on the assigned volume.
    pub fn all(context: &Arc<Context>, assignment: &VolumeAssignment) -> Vec<Self> {
        let Some(volume) = &assignment.volume else { return Vec::new() };
        let operations = volume.active_operations().map(|spec| Self {
            spec: spec.clone(),
            volume: volume.clone(),
            repository: assignment.repository.clone().unwrap_or_default(),
            context: context.clone(),
        });
        operations.collect()
    }

    pub fn key(&self) -> OperationKey {
        OperationKey { volume_id: self.volume.id().to_owned(), operation_id: self.spec.id.clone() }
    }

    /// Returns the volume's name.
    pub fn name(&self) -> &str {
        self.volume.name()
    }

    /// Returns the phase in `assignments`, or `None` if the operation has ended.
    fn phase_in(&self, assignments: &Option<Arc<Assignments>>) -> Option<VolumePhase> {
        self.state_in(assignments).map(VolumeOperation::phase)
    }

    fn state_in<'a>(
        &self,
        assignments: &'a Option<Arc<Assignments>>,
    ) -> Option<&'a VolumeOperation> {
        let volume = assignments.as_ref()?.volumes.get(self.volume.id())?.volume.as_ref()?;
        volume.active_operations().find(|operation| operation.id == self.spec.id)
    }

    pub fn is_finalizing(&self) -> bool {
        self.phase_in(&self.context.assignments.borrow()) == Some(VolumePhase::Finalizing)
    }

    /// Waits until the managers have begun to stop the volume's tasks.
    pub async fn wait_until_finalizing(&self) {
        self.wait_for_phase(Some(VolumePhase::Finalizing)).await;
    }

    /// Waits until the operation is no longer assigned to this node.
    pub async fn wait_until_ended(&self) {
        self.wait_for_phase(None).await;
    }

    /// Waits until the leader has instructed the nodes of a snapshot to freeze their containers.
    pub async fn wait_for_capture(&self) {
        self.wait_for(|state| {
            state.and_then(|state| state.snapshot.as_ref()?.captured_at).is_some()
        })
        .await;
    }

    async fn wait_for_phase(&self, phase: Option<VolumePhase>) {
        self.wait_for(|state| state.map(VolumeOperation::phase) == phase).await;
    }

    /// Waits until the assigned operation, which is `None` once it has ended, meets `condition`.
    /// Never returns after the agent has stopped.
    async fn wait_for(&self, condition: impl Fn(Option<&VolumeOperation>) -> bool) {
        let mut assignments = self.context.assignments.clone();
        if assignments.wait_for(|assignments| condition(self.state_in(assignments))).await.is_err()
        {
            std::future::pending::<()>().await;
        }
    }

    fn report(&self, change: impl FnOnce(&mut VolumeProgress)) {
        self.context.reports.update_operation(&self.key(), change);
    }

    /// Reports a stage, unless a later one was already reported.
    pub fn report_stage(&self, stage: VolumeStage) {
        self.report(|progress| progress.set_stage(stage.max(progress.stage())));
    }

    pub fn report_bytes(&self, done: u64, total: u64) {
        self.report(|progress| {
            progress.done_bytes = done;
            progress.total_bytes = total;
        });
    }

    /// Reports an error that does not fail the operation.
    pub fn report_warning(&self, message: &str) {
        self.report(|progress| progress.error = sanitize::error_message(&message));
    }

    pub fn clear_warning(&self) {
        self.report(|progress| progress.error.clear());
    }

    pub fn report_backup(&self, backup: Backup) {
        self.report(|progress| progress.backup = Some(backup));
    }

    pub fn report_failure(&self, error: &JobError) {
        self.report(|progress| {
            progress.set_stage(VolumeStage::Failed);
            progress.error = sanitize::error_message(error);
        });
    }

    /// Reports a warning or failure of a backup after the operation has ended.
    pub fn amend(&self, stage: VolumeStage, message: &str) {
        let error = sanitize::error_message(&message);
        let progress = VolumeProgress { stage: stage.into(), error, ..VolumeProgress::default() };
        self.context.reports.amend_backup(self.key(), progress);
    }

    /// Returns the operation's repository and waits for access to it.
    pub async fn open_repository(&self) -> Result<(Repository, RepositoryAccess), JobError> {
        let repository = to_job_repository(&self.repository).map_err(failure)?;
        Ok((repository, self.context.access_repository(&self.repository).await))
    }

    /// Runs a job without reporting its progress.
    pub async fn run_without_progress(&self, job: &Job) -> Result<(), JobError> {
        let worker = Worker::start(&self.context.program, job).await?;
        worker.wait(ignore_progress).await?;
        Ok(())
    }

    /// Runs a job that creates or restores one snapshot, and reports its progress.
    pub async fn run_snapshot_job(&self, job: &Job) -> Result<Snapshot, JobError> {
        let worker = Worker::start(&self.context.program, job).await?;
        let snapshots = worker.wait(|done, total| self.report_bytes(done, total)).await?;
        snapshots.into_iter().next().ok_or_else(|| failure("the job did not return a snapshot"))
    }

    /// Returns the data directory of the current copy, which must be on this node.
    pub async fn current_data_dir(&self) -> Result<PathBuf, JobError> {
        let store = self.context.engine.volumes();
        let id = current_copy(&self.volume);
        let mut changes = store.subscribe_changes();
        let deadline = Instant::now() + COPY_TIMEOUT;

        loop {
            match store.get_copy(self.name(), &id).await {
                Ok(volume) if volume.is_external() => {
                    let name = volume.name;
                    return Err(failure(format!("volume {name} has no local data to copy")));
                }
                Ok(volume) => return Ok(volume.mountpoint),
                Err(error) => {
                    // The reconciler may be about to create or promote the copy.
                    if timeout_at(deadline, changes.changed()).await.is_err() {
                        return Err(failure(error));
                    }
                }
            }
        }
    }

    fn new_copy_id(&self) -> CopyId {
        CopyId { volume_id: self.volume.id.clone(), generation: self.spec.generation }
    }

    /// Creates the directory of the new copy, or returns the one that an earlier attempt has left.
    pub async fn open_new_copy(&self) -> Result<StagedCopy, JobError> {
        let store = self.context.engine.volumes();
        store.stage(&self.new_copy_id(), &self.spec.id).await.map_err(failure)
    }

    /// Returns the data directory of the copy that the operation `snapshot_id` has sealed for this one.
    pub async fn snapshot_data_dir(&self, snapshot_id: &str) -> Result<PathBuf, JobError> {
        let store = self.context.engine.volumes();
        let copy = store.stage(&self.new_copy_id(), snapshot_id).await.map_err(failure)?;
        if !copy.is_sealed {
            return Err(failure(format!("the snapshot of volume {} is missing", self.name())));
        }
        Ok(copy.data_dir)
    }

    pub async fn delete_new_copy(&self) -> Result<(), JobError> {
        self.context.engine.volumes().delete_staged_copy(&self.new_copy_id()).await.map_err(failure)
    }

    /// Marks the new copy as complete.
    pub async fn seal_new_copy(&self) -> Result<(), JobError> {
        let store = self.context.engine.volumes();
        let labels = self.volume.labels().cloned().unwrap_or_default();
        store.seal(&self.new_copy_id(), &self.spec.id, self.name(), labels).await.map_err(failure)
    }

    /// Fails if a standalone container uses the local volume of this name. The managers do not stop
    /// such containers.
    pub fn check_no_standalone_users(&self) -> Result<(), JobError> {
        let users = self.context.engine.running_containers_using(self.name());
        match users.iter().find(|user| user.owner() != Owner::Task) {
            Some(standalone) => Err(self.in_use_error(standalone)),
            None => Ok(()),
        }
    }

    /// Fails if a running container or a plugin would prevent the new copy from replacing the local
    /// volume of this name.
    pub async fn check_replaceable(&self) -> Result<(), JobError> {
        let local = match self.context.engine.volumes().get(self.name()).await {
            Err(EngineError::VolumeNotFound(_)) => None,
            result => Some(result.map_err(failure)?),
        };
        if let Some(volume) = local.as_ref().filter(|volume| volume.is_plugin()) {
            return Err(failure(format!(
                "plugin {} already has a volume named {}",
                volume.driver, volume.name
            )));
        }

        // If the local volume is a copy of this one, the managers stop its tasks for the operation.
        let local_copy = local.and_then(|volume| volume.copy);
        if local_copy.is_some_and(|copy| copy.volume_id == self.volume.id) {
            return self.check_no_standalone_users();
        }

        // Otherwise, a local volume of this name is unrelated, and the operation stops none of its
        // containers. Only tasks that are already stopping will release it.
        self.wait_for_stopping_tasks().await;
        match self.context.engine.running_containers_using(self.name()).first() {
            Some(user) => Err(self.in_use_error(user)),
            None => Ok(()),
        }
    }

    /// Waits, for a limited time, until the tasks that use the local volume and are assigned to
    /// stop have exited.
    async fn wait_for_stopping_tasks(&self) {
        let users = stopping_containers(&self.context, self.name());
        let start = Instant::now();
        let limit = stop_timeout(&users);

        for user in users {
            // The wait fails only if the container was removed.
            if let Ok(exit) = self.context.engine.wait_for(&user.id, WaitCondition::NotRunning)
                && timeout(limit.saturating_sub(start.elapsed()), exit).await.is_err()
            {
                return;
            }
        }
    }

    fn in_use_error(&self, user: &ContainerState) -> JobError {
        let volume = self.name();
        let container = &user.name;
        failure(format!("volume {volume} is in use by container {container}: stop it first"))
    }

    /// Fails if the current copy could not be fenced later. Must precede the stop of the tasks.
    pub async fn prepare_fence(&self) -> Result<(), JobError> {
        let store = self.context.engine.volumes();
        store.prepare_fence(self.name(), &self.spec.id).await.map_err(failure)
    }

    /// Waits until the managers have stopped the volume's tasks, and fences the current copy.
    pub async fn fence_when_stopped(&self) -> Result<(), JobError> {
        self.wait_until_finalizing().await;

        let engine = &self.context.engine;
        let id = current_copy(&self.volume);
        let limit = stop_timeout(&engine.running_containers_using(self.name()));
        let start = Instant::now();

        loop {
            self.check_no_standalone_users()?;

            // Wait for the running containers, one at a time.
            if let Some(container) = engine.running_containers_using(self.name()).pop()
                && let Ok(exit) = engine.wait_for(&container.id, WaitCondition::NotRunning)
                && timeout(limit.saturating_sub(start.elapsed()), exit).await.is_ok()
            {
                continue;
            }

            // Either no container is running, or the time is up. In that case, fencing fails with
            // an error that names the container. Fencing can also fail briefly while a container is
            // being created, or while the fence of an earlier operation is being lifted.
            match engine.fence_volume(self.name(), &id, &self.spec.id).await {
                Err(EngineError::VolumeInUse { .. } | EngineError::VolumeFenced(_))
                    if start.elapsed() < limit =>
                {
                    sleep(FENCE_RETRY_DELAY).await
                }
                result => return result.map_err(failure),
            }
        }
    }
}

/// Progress callback for a job whose progress is not reported.
pub fn ignore_progress(_done_bytes: u64, _total_bytes: u64) {}

/// Returns the time within which the containers must exit after their tasks were instructed to
/// stop.
fn stop_timeout(users: &[ContainerState]) -> Duration {
    let grace = users.iter().filter_map(|user| user.spec().stop_grace).max();
    STOP_TIMEOUT.saturating_add(grace.unwrap_or(DEFAULT_STOP_GRACE_PERIOD))
}

/// Returns the free space that a job must leave on the filesystem of `dir`, so that the disk
/// pressure stays below the level at which the node rejects images and logs.
pub async fn min_free_bytes(dir: &Path) -> Result<u64, JobError> {
    let dir = dir.to_owned();
    let space = tokio::task::spawn_blocking(move || DiskSpace::measure(&dir)).await;
    let space = space.map_err(failure)?;
    let space = space.map_err(|error| failure(format!("failed to measure disk space: {error}")))?;

    // `DiskSpace` does not expose its thresholds, so try increasing amounts of free space until the
    // level is acceptable. Without an inode count, the level depends only on the bytes.
    for free_bytes in (0..space.total_bytes).step_by(FREE_SPACE_STEP) {
        let candidate = DiskSpace { free_bytes, total_inodes: 0, ..space.clone() };
        if candidate.level() < Level::Critical {
            return Ok(free_bytes);
        }
    }
    Ok(0)
}
