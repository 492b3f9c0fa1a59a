//! Standby refreshes and failover. A refresh is the transfer of a move, except that the source
//! at most freezes the volume's containers. See `docs/design/standby.md`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_api::time::to_nanos;
use swarm_api::{LastRefresh, Standby, VolumeStage};
use swarm_disk::Level;
use swarm_engine::WaitCondition;
use swarm_engine::volume::{CopyId, ScratchDir, StandbyRecord};
use swarm_rpc::VolumeChunk;
use swarm_volume::job::{Command, Event, Job, JobError, Moment};
use swarm_volume::worker::Worker;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::backup::clone_paused;
use super::destination;
use super::operation::{Operation, failure, ignore_progress, min_free_bytes};
use super::source::{self, Chunks, to_status};

/// Bounds of the time for which containers may be frozen on a filesystem without reflinks.
const MIN_FREEZE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_FREEZE_TIMEOUT: Duration = Duration::from_secs(30);
/// Rate at which a hard disk reads, in bytes per second.
const SLOW_READ_RATE: u64 = 100_000_000;
/// Time without progress after which the standby node gives up a refresh.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs a refresh on the standby node. It is not retried here, because each attempt freezes the
/// tasks.
pub async fn receive(operation: &Operation) -> Result<(), JobError> {
    let standby = standby_of(operation)?;
    let store = operation.context.engine.volumes();
    let _permit = operation.context.standby_permits.acquire().await;
    // The job of a dropped refresh may still be exchanging the two directories, and a failover may
    // be reading the standby copy.
    let lock = operation.context.lock_volume(operation.volume.id()).await;

    // The spare has the data of the refresh before the last one, so only the changes since then are
    // sent. A failure leaves it in any state, which the next refresh repairs.
    let spare = copy_id(operation, standby.spare_generation);
    let dir = store.stage(&spare, &operation.spec.id).await.map_err(failure)?.data_dir;
    let min_free_bytes = min_free_bytes(&dir).await?;
    let job = Job::Receive { destination: dir.clone(), min_free_bytes };
    destination::receive(operation, &job, STALL_TIMEOUT, || {}).await?;

    // The checksum is computed from the files, not from the stream, so that a failover can repeat
    // it without the source.
    let captured_at = operation.spec.started_at.as_ref().map_or(0, to_nanos);
    let record = StandbyRecord { captured_at, checksum: checksum(operation, &dir).await? };
    let id = copy_id(operation, standby.generation);
    store.commit_standby(&spare, &id, operation.name(), record, lock).await.map_err(failure)?;

    operation.report_stage(VolumeStage::Finished);
    Ok(())
}

/// Starts sending a refresh from the node with the current copy.
pub async fn send(
    operation: Operation,
    incoming: Streaming<VolumeChunk>,
    superseded: CancellationToken,
) -> Result<Chunks, Status> {
    if standby_of(&operation).is_ok_and(|standby| standby.last_refresh() == LastRefresh::Running) {
        wait_until_unused(&operation).await;
    }

    let source = operation.current_data_dir().await.map_err(to_status)?;
    let clone = begin_refresh(&operation, &source).await.map_err(to_status)?;
    // A clone no longer changes, so it is sent like the volume of a move whose tasks have stopped.
    let job = match &clone {
        Some(clone) => Job::Send { source: clone.path(), bandwidth_limit: 0 },
        None => Job::Capture { source, moment: Moment::Any },
    };

    let started = Worker::start_transfer(&operation.context.program, &job).await;
    let (worker, socket) = started.map_err(to_status)?;

    let operation = Arc::new(operation);
    let job = supervise(operation.clone(), worker, clone);
    Ok(source::serve(operation, job, socket, incoming, superseded))
}

/// Waits until no running container uses the volume. The managers start the last refresh when the
/// tasks have stopped, but a host shutdown stops standalone containers after that.
async fn wait_until_unused(operation: &Operation) {
    let engine = &operation.context.engine;
    for container in engine.running_containers_using(operation.name()) {
        // An error means that the container has been removed.
        if let Ok(exit) = engine.wait_for(&container.id, WaitCondition::NotRunning) {
            let _ = exit.await;
        }
    }
}

/// Records that the refresh is being served, and clones the volume if its filesystem has reflinks.
async fn begin_refresh(
    operation: &Operation,
    source: &Path,
) -> Result<Option<ScratchDir>, JobError> {
    // Otherwise the standby node could keep the tasks frozen by reconnecting.
    let mut last_refresh_id = operation.context.lock_volume(operation.volume.id()).await;
    if *last_refresh_id == operation.spec.id {
        return Err(failure("the refresh was interrupted"));
    }
    last_refresh_id.clone_from(&operation.spec.id);

    clone_paused(operation, source).await
}

async fn supervise(
    operation: Arc<Operation>,
    mut worker: Worker,
    clone: Option<ScratchDir>,
) -> Result<(), JobError> {
    // The clone is owned here, so that it is deleted only when the transfer has ended.
    if clone.is_some() {
        worker.send(Command::Finalize).await;
    } else {
        // The live rounds leave little to send during the pause. Without the confirmation, the
        // receiver does not finish, so files that were read after an early thaw never become the
        // copy.
        if !worker.needs_pause().await? {
            return Ok(());
        }
        send_frozen(&operation, &mut worker).await?;
        worker.send(Command::Confirm).await;
    }
    worker.wait(ignore_progress).await.map(drop)
}

/// Keeps the volume's containers frozen while the process reads the last changes.
async fn send_frozen(operation: &Operation, worker: &mut Worker) -> Result<(), JobError> {
    let context = &operation.context;
    // A backup looks for a running container for its dump, and would stop the tasks if it found
    // only frozen ones.
    let _lock = context.lock_volume(operation.volume.id()).await;

    let limit = freeze_timeout(operation.volume.size_bytes);
    let start = Instant::now();
    let pause = context.engine.pause_volume_users(&[operation.name()], limit).await;
    let pause = pause.map_err(failure)?;
    worker.send(Command::Finalize).await;

    let Ok(result) = timeout(limit, worker.wait_for_event(Event::Captured)).await else {
        return Err(failure(format!(
            "the changed files were not sent within the pause of {limit:?}: check the \
             connection, or store the volumes on XFS or Btrfs"
        )));
    };
    result?;

    // Stopping a container thaws it, as in an update, and it may then have written to a file that
    // was already sent.
    if !pause.is_intact() {
        return Err(failure("a container was started or unpaused during the refresh"));
    }

    let volume = operation.name();
    let duration = start.elapsed();
    if duration > MIN_FREEZE_TIMEOUT {
        tracing::warn!(volume, ?duration, "long pause for a standby refresh; use XFS or Btrfs");
    } else {
        tracing::debug!(volume, ?duration, "captured volume");
    }
    Ok(())
}

/// Returns the limit of the pause for a volume. The kernel does not say which blocks of a file have
/// changed, so the pause must be long enough to read a volume that consists of one busy file.
fn freeze_timeout(size_bytes: u64) -> Duration {
    let read_time = Duration::from_secs(size_bytes / SLOW_READ_RATE);
    MAX_FREEZE_TIMEOUT.min(MIN_FREEZE_TIMEOUT + read_time)
}

/// Checks the standby copy for a failover. It stays unchanged until the commit, after which the
/// reconciler activates it like any promoted copy.
pub async fn fail_over(operation: &Operation) -> Result<(), JobError> {
    let standby = standby_of(operation)?;
    let store = operation.context.engine.volumes();
    let _lock = operation.context.lock_volume(operation.volume.id()).await;
    let found = store.standby(&copy_id(operation, standby.generation)).await.map_err(failure)?;

    let invalid = |state| {
        failure(format!(
            "the standby copy on node {} {state}: wait for node {} and its next refresh, or \
             restore a backup",
            standby.hostname, operation.volume.hostname
        ))
    };
    let Some((dir, record)) = found else { return Err(invalid("is missing")) };
    // For example, the node's disk was reverted to a snapshot.
    if record.captured_at < standby.captured_at.as_ref().map_or(0, to_nanos) {
        return Err(invalid("is older than the managers have recorded"));
    }
    // This reads the whole copy, but the lease of the old task has to expire in the meantime
    // anyway.
    if checksum(operation, &dir).await? != record.checksum {
        return Err(invalid("is corrupt, because its files have changed since the last refresh"));
    }

    check_disk_space(dir, &standby.hostname).await?;
    operation.check_replaceable().await?;
    // There is nothing left to copy, but the stages make the leader stop the old tasks before the
    // commit, as for a restore.
    operation.report_stage(VolumeStage::AwaitingStop);
    operation.wait_until_finalizing().await;
    operation.report_stage(VolumeStage::Finished);
    Ok(())
}

/// Fails if the filesystem of `dir` is full. The managers know only of the state directory's, and the
/// volumes may be on another.
async fn check_disk_space(dir: PathBuf, host: &str) -> Result<(), JobError> {
    let checked = spawn_blocking(move || swarm_disk::check_space(&dir, Level::Full)).await;

    checked.map_err(failure)?.map_err(|error| {
        let cause = error.with_location(&format!("node {host}"));
        failure(format!("{cause}: free some space, and fail over again"))
    })
}

async fn checksum(operation: &Operation, dir: &Path) -> Result<String, JobError> {
    let job = Job::Checksum { source: dir.to_owned() };
    Ok(operation.run_snapshot_job(&job).await?.id)
}

fn standby_of(operation: &Operation) -> Result<&Standby, JobError> {
    operation.volume.standby.as_deref().ok_or_else(|| failure("the volume has no standby copy"))
}

fn copy_id(operation: &Operation, generation: u64) -> CopyId {
    CopyId { volume_id: operation.volume.id.clone(), generation }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_limit_grows_with_the_volume_up_to_a_maximum() {
        let limits = [0, 1_000_000_000, u64::MAX].map(|size| freeze_timeout(size).as_secs());
        assert_eq!(limits, [10, 20, 30]);
    }
}
