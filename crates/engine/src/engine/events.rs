//! Events of containers. They are not stored: only present subscribers get them, and a slow one loses the oldest events.

use std::collections::BTreeMap;

use tokio::sync::broadcast;

use super::{Engine, Entry};
use crate::state::now;
use crate::{EngineError, HealthState};

/// Events that are kept for a slow subscriber. Few nodes have more containers that could end at the same moment.
pub(super) const BACKLOG: usize = 1024;

/// An event of a container.
#[derive(Debug, Clone)]
pub struct ContainerEvent {
    /// Nanoseconds since 1970.
    pub timestamp: u64,
    pub action: ContainerAction,
    pub id: String,
    pub name: String,
    /// The image's name in the specification.
    pub image: String,
    pub labels: BTreeMap<String, String>,
}

/// What happened, as in Docker's events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerAction {
    Create,
    Start,
    /// The container was sent this signal.
    Kill(i32),
    /// The container ended on request.
    Stop,
    /// The main process ended with this exit code.
    Die(i32),
    /// The kernel killed a process of the container because memory ran out.
    OutOfMemory,
    Health(HealthState),
    Destroy,
    /// It had this name before.
    Rename(String),
    /// It has other limits.
    Update,
    Pause,
    Unpause,
    /// Its owner has ended it and started it again.
    Restart,
}

impl Engine {
    /// Subscribes to all future events.
    pub fn events(&self) -> broadcast::Receiver<ContainerEvent> {
        self.inner.events.subscribe()
    }

    /// Tells all subscribers of something that the container's owner has done.
    pub fn publish_event(&self, id: &str, action: ContainerAction) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        emit(&self.inner.events, &entry, action);
        Ok(())
    }
}

/// Sends an event to all subscribers.
pub(super) fn emit(
    events: &broadcast::Sender<ContainerEvent>,
    entry: &Entry,
    action: ContainerAction,
) {
    if events.receiver_count() == 0 {
        return;
    }
    let record = &entry.record();
    // This fails only if the last subscriber has just gone.
    let _ = events.send(ContainerEvent {
        timestamp: now(),
        action,
        id: record.id.clone(),
        name: record.name.clone(),
        image: record.spec.image.clone(),
        labels: record.spec.labels.clone(),
    });
}
