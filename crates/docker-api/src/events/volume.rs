//! Events of the engine's volumes.

use swarm_engine::Engine;
use swarm_engine::volume::VolumeAction;
use tokio::sync::broadcast::error::RecvError;

use super::{Event, Events};

/// Passes on what happens to volumes for as long as there is an engine.
pub async fn follow(engine: &Engine, events: &Events) {
    let mut receiver = engine.volumes().events();
    loop {
        let (action, name) = match receiver.recv().await {
            Ok(event) => event,
            Err(RecvError::Lagged(dropped)) => {
                tracing::warn!(dropped, "events of volumes were lost");
                continue;
            }
            Err(RecvError::Closed) => return,
        };
        let action_name = match action {
            VolumeAction::Create => "create",
            VolumeAction::Destroy => "destroy",
        };
        events.emit(Event::local("volume", action_name, &name).with("driver", "local"));
    }
}
