//! Container events from the engine, including task containers.

use swarm_engine::{ContainerAction, ContainerEvent, Engine, HealthState};
use swarm_standalone::Containers;
use tokio::sync::broadcast::error::RecvError;

use super::attachments::AttachmentTracker;
use super::{Event, EventBus, Scope};

/// Emits container events until the engine shuts down.
pub async fn forward_events(engine: &Engine, containers: &Containers, events: &EventBus) {
    let mut receiver = engine.subscribe_events();
    let mut attachments = AttachmentTracker::default();

    loop {
        match receiver.recv().await {
            Ok(event) => {
                let id = event.id.clone();
                let action = event.action.clone();

                if action == ContainerAction::Start {
                    attachments.on_start(engine, containers, &id, events);
                }
                events.emit(convert(event));
                if matches!(action, ContainerAction::Die(_)) {
                    attachments.on_exit(engine, containers, &id, events);
                }
            }
            Err(RecvError::Lagged(dropped)) => {
                tracing::warn!(dropped, "event subscriber lagged; dropped container events")
            }
            Err(RecvError::Closed) => return,
        }
    }
}

/// Converts an engine event. All container labels are included because clients filter on them.
fn convert(event: ContainerEvent) -> Event {
    let time_nano = i64::try_from(event.timestamp).unwrap_or(i64::MAX);
    let new_event = |action: &str| {
        let mut base = Event::new("container", action, &event.id, Scope::Local, time_nano);
        base.attributes.clone_from(&event.labels);
        // Build containers have no image name (see `ContainerState::is_build`). The container
        // cannot be inspected, because it may have been removed by now.
        base.is_build = event.image.is_empty();
        base.with("image", &event.image).with("name", &event.name)
    };

    match event.action {
        ContainerAction::Create => new_event("create"),
        ContainerAction::Start => new_event("start"),
        ContainerAction::Kill(signal) => new_event("kill").with("signal", signal),
        ContainerAction::Stop => new_event("stop"),
        ContainerAction::Die(code) => new_event("die").with("exitCode", code),
        ContainerAction::OutOfMemory => new_event("oom"),
        ContainerAction::Destroy => new_event("destroy"),
        ContainerAction::Rename(old_name) => {
            new_event("rename").with("oldName", format!("/{old_name}"))
        }
        ContainerAction::Update => new_event("update"),
        ContainerAction::Pause => new_event("pause"),
        ContainerAction::Unpause => new_event("unpause"),
        ContainerAction::Restart => new_event("restart"),
        ContainerAction::Health(state) => new_event(match state {
            HealthState::Healthy => "health_status: healthy",
            HealthState::Unhealthy => "health_status: unhealthy",
            HealthState::Starting | HealthState::None => "health_status: starting",
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn die_event_includes_exit_code_and_labels() {
        let event = ContainerEvent {
            timestamp: 5,
            action: ContainerAction::Die(3),
            id: "c1".into(),
            name: "web.1.x".into(),
            image: "busybox".into(),
            labels: [("tier".into(), "web".into())].into(),
        };
        let actual = convert(event);
        let value = |key: &str| actual.attributes[key].as_str();
        assert_eq!((actual.action.as_str(), value("exitCode"), value("tier")), ("die", "3", "web"));
        assert_eq!((value("name"), value("image")), ("web.1.x", "busybox"));
    }
}
