//! Counters for container events since the daemon started.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_engine::{ContainerAction, Engine};
use tokio::sync::broadcast::error::RecvError;

/// Event counts keyed by Docker event action. Clones share the counters.
#[derive(Clone, Default)]
pub struct EventCounts(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl EventCounts {
    /// Counts engine events until the future is dropped. Events are skipped if the receiver lags.
    pub async fn run(self, engine: Engine) {
        let mut events = engine.subscribe_events();
        drop(engine);

        loop {
            match events.recv().await {
                Ok(event) => *self.0.lock().entry(action_name(&event.action)).or_default() += 1,
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }

    /// Returns the current counts.
    pub fn snapshot(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().clone()
    }
}

fn action_name(action: &ContainerAction) -> &'static str {
    match action {
        ContainerAction::Create => "create",
        ContainerAction::Start => "start",
        ContainerAction::Kill(_) => "kill",
        ContainerAction::Stop => "stop",
        ContainerAction::Die(_) => "die",
        ContainerAction::OutOfMemory => "oom",
        ContainerAction::Health(_) => "health_status",
        ContainerAction::Destroy => "destroy",
        ContainerAction::Rename(_) => "rename",
        ContainerAction::Update => "update",
        ContainerAction::Pause => "pause",
        ContainerAction::Unpause => "unpause",
        ContainerAction::Restart => "restart",
    }
}
