//! Container events. Events are not persisted: only current subscribers receive them, and a slow
//! subscriber loses the oldest events.

use std::collections::BTreeMap;

use swarm_shim::exit::now_nanos;
use tokio::sync::broadcast;

use super::{ContainerEntry, Engine};
use crate::{EngineError, HealthState};

/// Number of events buffered for a slow subscriber. Large enough for all containers on a typical
/// node to exit simultaneously.
pub(super) const EVENT_BUFFER_SIZE: usize = 1024;

/// A container lifecycle event.
#[derive(Debug, Clone)]
pub struct ContainerEvent {
    /// Event time in nanoseconds since the Unix epoch.
    pub timestamp: u64,
    pub action: ContainerAction,
    pub id: String,
    pub name: String,
    /// Image reference from the container spec.
    pub image: String,
    pub labels: BTreeMap<String, String>,
}

/// Event type, matching Docker's event actions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerAction {
    Create,
    Start,
    /// The container was sent this signal.
    Kill(i32),
    /// The container was stopped on request.
    Stop,
    /// The main process exited with this code.
    Die(i32),
    /// The OOM killer killed a process in the container.
    OutOfMemory,
    Health(HealthState),
    Destroy,
    /// The container was renamed. Contains the previous name.
    Rename(String),
    /// The resource limits were updated.
    Update,
    Pause,
    Unpause,
    /// The container was restarted on request.
    Restart,
}

impl Engine {
    /// Subscribes to all future events.
    pub fn subscribe_events(&self) -> broadcast::Receiver<ContainerEvent> {
        self.inner.events.subscribe()
    }

    /// Publishes an event for an action performed by the container's owner.
    pub fn publish_event(&self, id: &str, action: ContainerAction) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        emit(&self.inner.events, &entry, action);
        Ok(())
    }
}

/// Sends an event to all subscribers.
pub(super) fn emit(
    events: &broadcast::Sender<ContainerEvent>,
    entry: &ContainerEntry,
    action: ContainerAction,
) {
    if events.receiver_count() == 0 || entry.is_plugin() {
        return;
    }

    let record = &entry.record();
    // This fails only if the last subscriber was just dropped.
    let _ = events.send(ContainerEvent {
        timestamp: now_nanos(),
        action,
        id: record.id.clone(),
        name: record.name.clone(),
        image: record.spec.image.clone(),
        labels: record.spec.labels.clone(),
    });
}
