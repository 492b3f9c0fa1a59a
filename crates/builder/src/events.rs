//! What people are told while an image is built.

use std::sync::Arc;

use bytes::Bytes;
use swarm_engine::LogStream;
use tokio::sync::{Semaphore, mpsc};

use crate::error::{BuildError, Result};

/// Events of a stage that wait until those before it are told. Then the stage waits too; its containers go on.
const MAX_BUFFERED_EVENTS: usize = 4096;
/// Most bytes of output among them.
const MAX_BUFFERED_OUTPUT: u32 = 1 << 20;

/// An instruction of a Dockerfile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The place of its stage in the file.
    pub stage: usize,
    /// Its place in the stage. 0 is `FROM`.
    pub step: usize,
}

/// Something that happens at an instruction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub position: Position,
    pub kind: EventKind,
}

/// What happens there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// It begins, as this one of all that are carried out.
    Started { number: usize, total: usize, text: String },
    /// The stage begins with the image that has this id; with nothing if that is empty.
    Base(String),
    /// The image with this name is fetched from its registry.
    Pulling(String),
    /// So many instructions that came with the base image are carried out.
    Triggers(usize),
    /// The container with this id runs its command.
    ContainerCreated(String),
    /// Its command writes this.
    Output(LogStream, Bytes),
    /// It was carried out before, and is taken over.
    Cached,
    /// It is done.
    Done,
    /// It has failed for this reason, and so has the build.
    Failed(String),
    /// Something is not as people may think.
    Warning(String),
}

/// Where a stage tells of itself.
#[derive(Debug, Clone)]
pub(crate) struct ProgressWriter {
    pub sender: mpsc::Sender<Event>,
    /// How many bytes of output may still wait, if the stage waits for others.
    pub output_budget: Option<Arc<Semaphore>>,
    pub position: Position,
}

/// What a stage has told that waits for its turn.
pub(crate) struct EventBuffer {
    events: mpsc::Receiver<Event>,
    output_budget: Arc<Semaphore>,
}

impl ProgressWriter {
    /// One whose events wait until those of other stages are told.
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
            && let Ok(permit) = output_budget.acquire_many(weight(bytes)).await
        {
            // It is given back when the event is passed on.
            permit.forget();
        }
        // Nobody listens any more only if the build is about to end.
        let _ = self.sender.send(Event { position: self.position, kind }).await;
    }

    /// Tells how an instruction has ended that has to do with these lines.
    pub async fn finish_step(&self, result: Result<()>, lines: (usize, usize)) -> Result<()> {
        match &result {
            Ok(()) => self.emit(EventKind::Done).await,
            Err(BuildError::Interrupted) => {}
            Err(error) => self.emit(EventKind::Failed(error.cause().to_string())).await,
        }
        result.map_err(|error| error.at_lines(lines))
    }
}

/// What output takes of the room for it.
fn weight(output: &Bytes) -> u32 {
    u32::try_from(output.len())
        .map_or(MAX_BUFFERED_OUTPUT, |length| length.min(MAX_BUFFERED_OUTPUT))
}

/// Passes the events of all stages on, one stage after the other.
pub(crate) async fn forward(stages: Vec<EventBuffer>, sender: &mpsc::Sender<Event>) {
    for mut stage in stages {
        while let Some(event) = stage.events.recv().await {
            if let EventKind::Output(_, bytes) = &event.kind {
                stage.output_budget.add_permits(weight(bytes) as usize);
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
