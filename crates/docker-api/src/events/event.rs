//! Event type and its Docker JSON representation.

use std::collections::BTreeMap;
use std::time::SystemTime;

use swarm_api::NodeDescription;
use swarm_api::time::unix_nanos;
use swarm_docker_types::event::{Actor, EventMessage};
use swarm_engine::ContainerState;
use swarm_image::RegistryAccess;

/// Scope of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The event is local to this node.
    Local,
    /// The event is cluster-wide.
    Swarm,
}

impl Scope {
    /// Returns Docker's name for the scope.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Swarm => "swarm",
        }
    }
}

/// An event on a container, service or other object.
#[derive(Debug, Clone)]
pub struct Event {
    /// Object type, such as `container` or `service`.
    pub kind: &'static str,
    /// Action, such as `create` or `start`.
    pub action: String,
    /// Object ID.
    pub id: String,
    /// Object name, labels and changed fields.
    pub attributes: BTreeMap<String, String>,
    pub scope: Scope,
    /// Unix time in nanoseconds.
    pub time_nano: i64,
    /// Whether the event is for a build container.
    pub is_build: bool,
}

impl Event {
    /// Creates an event with no attributes.
    pub fn new(kind: &'static str, action: &str, id: &str, scope: Scope, time_nano: i64) -> Self {
        Self {
            kind,
            action: action.to_owned(),
            id: id.to_owned(),
            attributes: BTreeMap::new(),
            scope,
            time_nano,
            is_build: false,
        }
    }

    /// Creates a local event with the current time and no attributes.
    pub fn local(kind: &'static str, action: &str, id: &str) -> Self {
        Self::new(kind, action, id, Scope::Local, unix_nanos(SystemTime::now()))
    }

    /// Creates an event for a client action on a container. All container labels are included
    /// because clients filter on them.
    pub fn for_container(container: &ContainerState, action: &str) -> Self {
        let mut event = Self::local("container", action, &container.id);
        event.attributes.clone_from(container.labels());
        event.is_build = container.is_build();
        event.with("image", &container.spec().image).with("name", &container.name)
    }

    /// Creates an image event. The image's labels are included because clients filter on them.
    pub fn for_image(
        action: &str,
        id: &str,
        name: &str,
        labels: &BTreeMap<String, String>,
    ) -> Self {
        Self { attributes: labels.clone(), ..Self::local("image", action, id) }.with("name", name)
    }

    /// Creates the events for an image that a build has stored: `create`, and `tag` for each name.
    pub fn for_built_image(image: &swarm_builder::BuiltImage) -> impl Iterator<Item = Self> {
        let create = Self::for_image("create", &image.id, &image.id, &image.labels);
        let tags =
            image.names.iter().map(|name| Self::for_image("tag", &image.id, name, &image.labels));
        std::iter::once(create).chain(tags)
    }

    /// Creates the event for a prune that has freed `reclaimed` bytes.
    pub fn for_prune(kind: &'static str, reclaimed: u64) -> Self {
        Self::local(kind, "prune", "").with("reclaimed", reclaimed)
    }

    /// Creates the event for a configuration reload of the daemon `id`. Lists are JSON arrays, as
    /// in Docker.
    pub fn for_reload(id: &str, node: &NodeDescription, registries: &RegistryAccess) -> Self {
        let engine_labels = node.engine.iter().flat_map(|engine| &engine.labels);
        let labels = engine_labels.map(|(key, value)| format!("{key}={value}"));
        let insecure = registries.insecure.iter().map(ToString::to_string);
        let mirrors = registries.mirrors.iter().map(swarm_image::Mirror::url);

        Self::local("daemon", "reload", id)
            .with("name", &node.hostname)
            .with("debug", tracing::enabled!(tracing::Level::DEBUG))
            .with("labels", json_array(labels))
            .with("insecure-registries", json_array(insecure))
            .with("registry-mirrors", json_array(mirrors))
    }

    /// Adds an attribute.
    pub fn with(mut self, key: &str, value: impl ToString) -> Self {
        self.attributes.insert(key.to_owned(), value.to_string());
        self
    }

    /// Converts the event to Docker's JSON format. Container and image events also include the
    /// legacy `status`, `id` and `from` fields for older clients.
    pub fn to_message(&self) -> EventMessage {
        let mut message = EventMessage {
            status: String::new(),
            id: String::new(),
            from: String::new(),
            kind: self.kind.to_owned(),
            action: self.action.clone(),
            actor: Actor { id: self.id.clone(), attributes: self.attributes.clone() },
            scope: self.scope.as_str().to_owned(),
            time: self.time_nano.div_euclid(1_000_000_000),
            time_nano: self.time_nano,
        };

        if matches!(self.kind, "container" | "image") {
            message.status.clone_from(&self.action);
            message.id.clone_from(&self.id);
            message.from = self.attributes.get("image").cloned().unwrap_or_default();
        }
        message
    }
}

fn json_array(items: impl Iterator<Item = String>) -> String {
    serde_json::to_string(&items.collect::<Vec<_>>()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn serializes_to_docker_format() {
        let event = Event::new("container", "die", "c1", Scope::Local, 1_500_000_000)
            .with("image", "busybox")
            .with("exitCode", 1);
        let expected = json!({
            "status": "die", "id": "c1", "from": "busybox", "Type": "container", "Action": "die",
            "Actor": { "ID": "c1", "Attributes": {
                "image": "busybox", "exitCode": "1",
            }},
            "scope": "local", "time": 1, "timeNano": 1_500_000_000,
        });
        assert_eq!(json!(event.to_message()), expected);
        let service = json!(Event::new("service", "create", "s1", Scope::Swarm, 0).to_message());
        assert!(service.get("status").is_none() && service["scope"] == "swarm");
    }
}
