//! Network connect and volume mount events, emitted when a container starts and when it exits.

use std::collections::HashMap;

use swarm_engine::plan::PlanMount;
use swarm_engine::{ContainerState, Engine};
use swarm_standalone::Containers;
use swarm_standalone::host_config::NetworkMembership;

use super::{Event, EventBus};

/// Networks and volumes used by a container.
#[derive(Default)]
struct Attachments {
    /// Whether the container runs a build step.
    is_build: bool,
    /// Network IDs and names.
    networks: Vec<(String, String)>,
    /// Volume names, mount targets and whether each mount is writable.
    volumes: Vec<(String, String, bool)>,
}

/// Attachments of running containers, by container ID.
#[derive(Default)]
pub struct AttachmentTracker(HashMap<String, Attachments>);

impl AttachmentTracker {
    /// Emits connect and mount events. Called before the container's `start` event.
    pub fn on_start(
        &mut self,
        engine: &Engine,
        containers: &Containers,
        id: &str,
        events: &EventBus,
    ) {
        let Ok(container) = engine.inspect(id) else { return };
        let attachments = Attachments::from_container(&container, containers);

        for (network, name) in &attachments.networks {
            attachments.emit(events, network_event("connect", network, name, id));
        }
        for (name, target, is_writable) in &attachments.volumes {
            let event = volume_event("mount", name, id).with("destination", target);
            attachments.emit(events, event.with("propagation", "").with("read/write", is_writable));
        }

        self.0.insert(id.to_owned(), attachments);
    }

    /// Emits disconnect and unmount events. Called after the `die` event, when the container may
    /// already be removed.
    pub fn on_exit(
        &mut self,
        engine: &Engine,
        containers: &Containers,
        id: &str,
        events: &EventBus,
    ) {
        let recorded = self.0.remove(id).unwrap_or_default();
        // Prefer the current state, because the container may have disconnected from networks.
        let attachments = match engine.inspect(id) {
            Ok(container) => Attachments::from_container(&container, containers),
            Err(_) => recorded,
        };

        for (network, name) in &attachments.networks {
            attachments.emit(events, network_event("disconnect", network, name, id));
        }
        for (name, ..) in &attachments.volumes {
            attachments.emit(events, volume_event("unmount", name, id));
        }
    }
}

impl Attachments {
    fn emit(&self, events: &EventBus, event: Event) {
        events.emit(Event { is_build: self.is_build, ..event });
    }

    fn from_container(container: &ContainerState, containers: &Containers) -> Self {
        let mut networks = Vec::new();
        for endpoint in NetworkMembership::from_container(container).endpoints {
            if let Ok(network) = containers.network(&endpoint.network) {
                networks.push((network.id, network.name));
            }
        }

        let mut volumes = Vec::new();
        for mount in &container.plan().mounts {
            if let PlanMount::Bind { volume: Some(name), target, read_only, .. } = mount {
                volumes.push((name.clone(), target.to_string_lossy().into_owned(), !read_only));
            }
        }

        Self { is_build: container.is_build(), networks, volumes }
    }
}

/// Creates an event for a container connecting to or disconnecting from a local network.
pub fn network_event(action: &str, network_id: &str, network_name: &str, container: &str) -> Event {
    let event = Event::local("network", action, network_id).with("container", container);
    event.with("name", network_name).with("type", "bridge")
}

fn volume_event(action: &str, name: &str, container: &str) -> Event {
    Event::local("volume", action, name).with("container", container).with("driver", "local")
}
