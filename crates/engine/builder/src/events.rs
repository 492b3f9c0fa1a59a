//! Build progress events.

use std::sync::Arc;

use bytes::Bytes;
use swarm_engine::LogStream;
use tokio::sync::{Semaphore, mpsc};

use crate::error::{BuildError, Result};

/// Maximum number of events buffered while earlier stages are reported. A full buffer blocks the
/// stage, but not its containers.
const MAX_BUFFERED_EVENTS: usize = 4096;
/// Maximum buffered output per stage in bytes.
const MAX_BUFFERED_OUTPUT: u32 = 1 << 20;

/// Position of an instruction in a Dockerfile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// Stage index.
    pub stage: usize,
    /// Step index within the stage. 0 is `FROM`.
    pub step: usize,
}

/// A progress event for an instruction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub position: Position,
    pub kind: EventKind,
}

/// Type and payload of an [`Event`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// The instruction started as step `number` of `total`.
    Started { number: usize, total: usize, text: String },
    /// ID of the stage's base image, or an empty string for `scratch`.
    BaseImage(String),
    /// The named image is being pulled.
    Pulling(String),
    /// Number of `ONBUILD` triggers of the base image that are being executed.
    OnbuildTriggers(usize),
    /// ID of the container that runs the command.
    ContainerCreated(String),
    /// ID of a container that was removed after its command exited.
    ContainerRemoved(String),
    /// Cache key of the completed step. Only reported in the classic dialect.
    StepKey(String),
    /// ID of the image of a completed stage other than the target. Only reported in the classic
    /// dialect.
    StageImage(String),
    /// Output of the command.
    Output(LogStream, Bytes),
    /// The step was found in the cache.
    Cached,
    /// The step completed.
    Done,
    /// The step failed with this message, which fails the build.
    Failed(String),
    /// A warning for the user.
    Warning(String),
}

/// Sends the progress events of one stage.
#[derive(Debug, Clone)]
pub(crate) struct ProgressWriter {
    pub sender: mpsc::Sender<Event>,
    /// Remaining output buffer capacity in bytes, if the events are buffered.
    pub output_budget: Option<Arc<Semaphore>>,
    pub position: Position,
}

/// Events of a stage, buffered until earlier stages have been reported.
pub(crate) struct EventBuffer {
    events: mpsc::Receiver<Event>,
    output_budget: Arc<Semaphore>,
}

impl ProgressWriter {
    /// Creates a writer that buffers its events for [`forward`].
    pub fn buffered(position: Position) -> (Self, EventBuffer) {
        let (sender, events) = mpsc::channel(MAX_BUFFERED_EVENTS);
        let output_budget = Arc::new(Semaphore::new(MAX_BUFFERED_OUTPUT as usize));
        (
            Self { sender, output_budget: Some(output_budget.clone()), position },
            EventBuffer { events, output_budget },
        )
    }

    pub async fn emit(&self, kind: EventKind) {
        if let (Some(output_budget), EventKind::Output(_, bytes)) = (&self.output_budget, &kind)
            && let Ok(permit) = output_budget.acquire_many(permit_count(bytes)).await
        {
            // The permits are returned when the event is forwarded.
            permit.forget();
        }
        // The send only fails if the build is being canceled.
        let _ = self.sender.send(Event { position: self.position, kind }).await;
    }

    /// Reports the result of an instruction and attaches `lines` to any error.
    pub async fn finish_step(&self, result: Result<()>, lines: (usize, usize)) -> Result<()> {
        match &result {
            Ok(()) => self.emit(EventKind::Done).await,
            Err(BuildError::Interrupted) => {}
            Err(error) => self.emit(EventKind::Failed(error.cause().to_string())).await,
        }
        result.map_err(|error| error.at_lines(lines))
    }
}

/// Returns the number of budget permits that `output` consumes.
fn permit_count(output: &Bytes) -> u32 {
    u32::try_from(output.len())
        .map_or(MAX_BUFFERED_OUTPUT, |length| length.min(MAX_BUFFERED_OUTPUT))
}

/// Forwards the events of all stages, one stage at a time.
pub(crate) async fn forward(stages: Vec<EventBuffer>, sender: &mpsc::Sender<Event>) {
    for mut stage in stages {
        while let Some(event) = stage.events.recv().await {
            if let EventKind::Output(_, bytes) = &event.kind {
                stage.output_budget.add_permits(permit_count(bytes) as usize);
            }
            if sender.send(event).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn buffered_output_is_bounded() {
        let (progress, buffer) = ProgressWriter::buffered(Position { stage: 1, step: 0 });
        let chunk = || {
            EventKind::Output(LogStream::Stdout, vec![0; MAX_BUFFERED_OUTPUT as usize / 4].into())
        };
        for _ in 0..4 {
            assert!(progress.emit(chunk()).now_or_never().is_some());
        }
        assert!(progress.emit(chunk()).now_or_never().is_none());
        drop(progress);
        let (sender, receiver) = mpsc::channel(MAX_BUFFERED_EVENTS);
        let output_budget = buffer.output_budget.clone();
        forward(vec![buffer], &sender).await;
        assert_eq!(
            (receiver.len(), output_budget.available_permits()),
            (4, MAX_BUFFERED_OUTPUT as usize)
        );
    }
}
