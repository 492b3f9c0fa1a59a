//! A node's part in a snapshot: it copies a volume on its own disk, and keeps the containers frozen
//! until the leader has heard from all nodes. See `docs/design/snapshots.md`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::VolumeStage;
use swarm_api::object::Stored;
use swarm_api::stack::snapshots::CAPTURE_TIMEOUT;
use swarm_engine::VolumePause;
use swarm_volume::job::{Command, Event, Job, JobError, Moment};
use swarm_volume::worker::Worker;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::time::sleep;

use super::operation::{Operation, failure, ignore_progress, min_free_bytes};

/// Time after which the shims thaw the containers. It exceeds the leader's deadline by more than the
/// clocks of two leaders differ.
const PAUSE_TIMEOUT: Duration = CAPTURE_TIMEOUT.saturating_add(Duration::from_secs(10));
/// Interval at which a finished node checks that its containers are still frozen.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Size of the buffers between the two copy processes, in bytes.
const BUFFER_SIZE: usize = 256 << 10;

/// Takes the volume's part of a snapshot. Returns only with a failure: the end of the operation
/// drops the future, which thaws the containers.
pub async fn run(operation: &Operation) -> Result<(), JobError> {
    // The previous daemon's pause has ended, so the other nodes may have captured later writes.
    if operation.volume.pending_snapshot().is_none_or(|snapshot| snapshot.captured_at.is_some()) {
        return Err(failure("the daemon restarted during the snapshot"));
    }

    let source = operation.current_data_dir().await?;
    operation.delete_new_copy().await?;
    let destination = operation.open_new_copy().await?.data_dir;

    // A standby refresh would pause the same containers.
    let _lock = operation.context.lock_volume(operation.volume.id()).await;
    let pause = if operation.context.engine.volumes().supports_reflinks().await {
        clone_files(operation, source, destination).await?
    } else {
        copy_files(operation, source, destination).await?
    };
    operation.seal_new_copy().await?;

    while pause.is_intact() {
        operation.report_stage(VolumeStage::Finished);
        sleep(CHECK_INTERVAL).await;
    }
    Err(failure("a container was started or stopped during the snapshot"))
}

/// Clones all files during the pause, which needs no disk space and little time.
async fn clone_files(
    operation: &Operation,
    source: PathBuf,
    destination: PathBuf,
) -> Result<Arc<VolumePause>, JobError> {
    let store = operation.context.engine.volumes();
    let job = Job::Reflink { source, destination, moment: Moment::Finalize };
    let mut worker = Worker::start(&operation.context.program, &job).await?;
    worker.wait_for_event(Event::Converged).await?;

    // Cloning a file first writes its cached data, which would otherwise lengthen the pause.
    store.sync().await.map_err(failure)?;
    let pause = freeze(operation).await?;

    worker.send(Command::Finalize).await;
    worker.wait(ignore_progress).await?;
    store.sync().await.map_err(failure)?;
    Ok(pause)
}

/// Copies the files while the tasks run, and the last changes during the pause. This is the transfer
/// of a standby refresh, with both ends on this node.
async fn copy_files(
    operation: &Operation,
    source: PathBuf,
    destination: PathBuf,
) -> Result<Arc<VolumePause>, JobError> {
    let program = &operation.context.program;
    let min_free_bytes = min_free_bytes(&destination).await?;
    let receive = Job::Receive { destination, min_free_bytes };
    let (receiver, mut to_receiver) = Worker::start_transfer(program, &receive).await?;
    let capture = Job::Capture { source, moment: Moment::Finalize };
    let (mut sender, mut to_sender) = Worker::start_transfer(program, &capture).await?;

    // The results of the processes explain a broken connection.
    let relay = async {
        let size = BUFFER_SIZE;
        let _ = copy_bidirectional_with_sizes(&mut to_sender, &mut to_receiver, size, size).await;
        std::future::pending().await
    };
    let received = receiver.wait(|done, total| operation.report_bytes(done, total));
    let sent = async {
        sender.wait_for_event(Event::Converged).await?;
        let pause = freeze(operation).await?;

        sender.send(Command::Finalize).await;
        sender.wait_for_event(Event::Captured).await?;
        sender.send(Command::Confirm).await;
        sender.wait(ignore_progress).await.map(|_| pause)
    };

    tokio::select! {
        result = async { tokio::try_join!(received, sent) } => result.map(|(_, pause)| pause),
        never = relay => never,
    }
}

/// Waits until all nodes are ready, and freezes the containers of the snapshot's volumes on this node.
/// One container can use several of them, so their jobs share one pause.
async fn freeze(operation: &Operation) -> Result<Arc<VolumePause>, JobError> {
    operation.report_stage(VolumeStage::AwaitingStop);
    operation.wait_for_capture().await;

    let context = &operation.context;
    let mut pauses = context.snapshot_pauses.lock().await;
    pauses.retain(|_, pause| pause.strong_count() > 0);
    if let Some(pause) = pauses.get(&operation.spec.id).and_then(std::sync::Weak::upgrade) {
        return Ok(pause);
    }

    let assignments = context.live_assignments().unwrap_or_default();
    let volumes = assignments.volumes.values().filter_map(|assigned| assigned.volume.as_ref());
    let members = volumes.filter(|volume| {
        let state = volume.operation.as_ref();
        state.is_some_and(|state| {
            state.id == operation.spec.id && state.node_id() == context.node_id
        })
    });
    let names: Vec<&str> = members.map(Stored::name).chain([operation.name()]).collect();

    let pause = context.engine.pause_volume_users(&names, PAUSE_TIMEOUT).await;
    let pause = Arc::new(pause.map_err(failure)?);
    pauses.insert(operation.spec.id.clone(), Arc::downgrade(&pause));
    Ok(pause)
}
