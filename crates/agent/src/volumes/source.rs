//! The source of a move. It sends the current copy, and the final changes once the copy is fenced.
//! Failures are returned to the destination, which reports them.

use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, future};
use swarm_api::text::sanitize;
use swarm_rpc::VolumeChunk;
use swarm_volume::job::{Command, ErrorKind, Event, Job, JobError};
use swarm_volume::worker::Worker;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, Streaming};

use super::operation::{Operation, ignore_progress};
use super::relay;

/// The data of a move, followed by the error of the source if there is one.
pub type Chunks = BoxStream<'static, Result<VolumeChunk, Status>>;

/// Starts sending. The transfer ends when the stream is dropped, the operation ends or `superseded`
/// is canceled.
pub async fn send(
    operation: Operation,
    incoming: Streaming<VolumeChunk>,
    superseded: CancellationToken,
) -> Result<Chunks, Status> {
    operation.check_no_standalone_users().map_err(to_status)?;
    let source = operation.current_data_dir().await.map_err(to_status)?;
    operation.prepare_fence().await.map_err(to_status)?;
    let job = Job::Send { source, bandwidth_limit: operation.spec.bandwidth_limit };

    let started = Worker::start_transfer(&operation.context.program, &job).await;
    let (worker, socket) = started.map_err(to_status)?;

    let operation = Arc::new(operation);
    let job = supervise(operation.clone(), worker);
    Ok(serve(operation, job, socket, incoming, superseded))
}

/// Connects `socket` to the destination while `job` supervises the process on its other end.
pub fn serve(
    operation: Arc<Operation>,
    job: impl Future<Output = Result<(), JobError>> + Send + 'static,
    socket: UnixStream,
    incoming: Streaming<VolumeChunk>,
    superseded: CancellationToken,
) -> Chunks {
    let (reader, mut writer) = socket.into_split();

    let task = AbortOnDropHandle::new(tokio::spawn(async move {
        tokio::select! {
            result = job => result.map_err(to_status),
            status = relay::write_chunks(incoming, &mut writer) => {
                Err(Status::aborted(status.message()))
            }
            () = operation.wait_until_ended() => Err(Status::aborted("the operation has ended")),
            () = superseded.cancelled() => Err(Status::aborted("the destination reconnected")),
        }
    }));

    // When the task ends, it drops the worker, which kills the process and ends the data. The
    // task's error is appended to the stream, so that the destination learns the cause.
    let failure = stream::once(task).filter_map(|result| {
        future::ready(match result {
            Ok(Ok(())) => None,
            Ok(Err(status)) => Some(Err(status)),
            Err(join_error) => Some(Err(Status::internal(join_error.to_string()))),
        })
    });
    relay::read_chunks(reader).map(Ok).chain(failure).boxed()
}

/// Waits for the process, and instructs it to finish once no container can write to the volume.
async fn supervise(operation: Arc<Operation>, mut worker: Worker) -> Result<(), JobError> {
    // The process keeps sending changes until the copy is fenced. Watch it for failures until then.
    let mut fence = std::pin::pin!(operation.fence_when_stopped());
    loop {
        tokio::select! {
            result = &mut fence => break result?,
            event = worker.next_event() => if let Event::Failed(error) = event {
                return Err(error);
            },
        }
    }

    worker.send(Command::Finalize).await;
    worker.wait(ignore_progress).await.map(drop)
}

/// Converts the error of a job. The destination retries unless the code is `FailedPrecondition`.
pub fn to_status(error: JobError) -> Status {
    let message = sanitize::error_message(&error);
    match error.kind {
        ErrorKind::Interrupted => Status::unavailable(message),
        _ => Status::failed_precondition(message),
    }
}
