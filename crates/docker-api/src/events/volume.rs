//! Volume events from the engine.

use swarm_engine::Engine;
use swarm_engine::volume::{VolumeAction, VolumeEvent};
use tokio::sync::broadcast::error::RecvError;

use super::{Event, EventBus};

/// Emits volume events until the engine shuts down.
pub async fn forward_events(engine: &Engine, events: &EventBus) {
    let mut receiver = engine.volumes().events();
    loop {
        let VolumeEvent { action, name, driver } = match receiver.recv().await {
            Ok(event) => event,
            Err(RecvError::Lagged(dropped)) => {
                tracing::warn!(dropped, "event subscriber lagged; dropped volume events");
                continue;
            }
            Err(RecvError::Closed) => return,
        };

        let action_name = match action {
            VolumeAction::Create => "create",
            VolumeAction::Destroy => "destroy",
        };
        events.emit(Event::local("volume", action_name, &name).with("driver", &driver));
    }
}
