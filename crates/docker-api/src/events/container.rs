//! Events of the engine's containers, the tasks' among them.

use swarm_containers::Containers;
use swarm_engine::{ContainerAction, ContainerEvent, Engine, HealthState};
use tokio::sync::broadcast::error::RecvError;

use super::used::InUse;
use super::{Event, Events, Scope};

/// Passes on what happens to containers for as long as there is an engine.
pub async fn follow(engine: &Engine, containers: &Containers, events: &Events) {
    let (mut news, mut in_use) = (engine.events(), InUse::default());
    loop {
        match news.recv().await {
            Ok(event) => {
                let (id, action) = (event.id.clone(), event.action.clone());
                if action == ContainerAction::Start {
                    in_use.begin(engine, containers, &id, events);
                }
                events.tell(told(event));
                if matches!(action, ContainerAction::Die(_)) {
                    in_use.end(engine, containers, &id, events);
                }
            }
            Err(RecvError::Lagged(lost)) => tracing::warn!(lost, "events of containers were lost"),
            Err(RecvError::Closed) => return,
        }
    }
}

/// An event has all labels of its container: clients filter by them.
fn told(event: ContainerEvent) -> Event {
    let at = i64::try_from(event.at).unwrap_or(i64::MAX);
    let told = |action: &str| {
        let mut told = Event::new("container", action, &event.id, Scope::Local, at);
        told.attributes.clone_from(&event.labels);
        // See `ContainerState::is_build`. The container may have been removed by now.
        told.is_build = event.image.is_empty();
        told.with("image", &event.image).with("name", &event.name)
    };
    match event.action {
        ContainerAction::Create => told("create"),
        ContainerAction::Start => told("start"),
        ContainerAction::Kill(signal) => told("kill").with("signal", signal),
        ContainerAction::Stop => told("stop"),
        ContainerAction::Die(code) => told("die").with("exitCode", code),
        ContainerAction::OutOfMemory => told("oom"),
        ContainerAction::Destroy => told("destroy"),
        ContainerAction::Rename(before) => told("rename").with("oldName", format!("/{before}")),
        ContainerAction::Update => told("update"),
        ContainerAction::Pause => told("pause"),
        ContainerAction::Unpause => told("unpause"),
        ContainerAction::Restart => told("restart"),
        ContainerAction::Health(state) => told(match state {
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
    fn a_container_s_end_tells_its_code_and_labels() {
        let event = ContainerEvent {
            at: 5,
            action: ContainerAction::Die(3),
            id: "c1".into(),
            name: "web.1.x".into(),
            image: "busybox".into(),
            labels: [("tier".into(), "web".into())].into(),
        };
        let told = told(event);
        let value = |key: &str| told.attributes[key].as_str();
        assert_eq!((told.action.as_str(), value("exitCode"), value("tier")), ("die", "3", "web"));
        assert_eq!((value("name"), value("image")), ("web.1.x", "busybox"));
    }
}
