//! Derives Docker's events from changes to cluster objects. The live stream and the history use the
//! same conversion.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/events.go>.

use std::collections::BTreeMap;

use swarm_api::object::Stored;
use swarm_api::time::to_nanos;
use swarm_api::{
    ChangeAction, Config, Meta, Network, Node, NodeSpec, NodeStatus, Object, Secret, Service, Stack,
};

use super::stack_sync;

/// The types of the objects that have a [`ClusterEvent`].
pub const KINDS: [&str; 6] = ["node", "service", "network", "secret", "config", "stack"];

/// An event with the scope `swarm`.
#[derive(Debug, Clone)]
pub struct ClusterEvent {
    /// One of [`KINDS`].
    pub kind: &'static str,
    /// Action, such as `create`.
    pub action: String,
    /// Object ID.
    pub id: String,
    /// Object name and changed fields.
    pub attributes: BTreeMap<String, String>,
    /// Unix time in nanoseconds.
    pub time_nano: i64,
}

impl ClusterEvent {
    pub(super) fn new(kind: &'static str, action: &str, id: &str, time_nano: i64) -> Self {
        let attributes = BTreeMap::new();
        Self { kind, action: action.to_owned(), id: id.to_owned(), attributes, time_nano }
    }

    pub(super) fn with(mut self, key: &str, value: impl ToString) -> Self {
        self.attributes.insert(key.to_owned(), value.to_string());
        self
    }

    /// Adds `KEY.old` and `KEY.new` attributes if the values differ.
    fn with_change<T: PartialEq + ToString>(self, key: &str, old: T, new: T) -> Self {
        if old == new {
            return self;
        }
        self.with(&format!("{key}.old"), old).with(&format!("{key}.new"), new)
    }
}

/// Returns the event for a change, if it has one. `now` is used as the time of removals, which
/// carry no timestamp, and is a Unix time in nanoseconds.
pub fn convert(
    action: ChangeAction,
    object: &Object,
    previous: Option<&Object>,
    now: i64,
) -> Option<ClusterEvent> {
    let new_event = |kind, id: &str, name: &str, meta: &Option<Meta>| {
        let (action, time_nano) = action_and_time(action, meta.as_ref(), now);
        ClusterEvent::new(kind, action, id, time_nano).with("name", name)
    };

    if let Some(node) = Node::from_object(object) {
        let name = if node.name().is_empty() { node.hostname() } else { node.name() };
        let base = new_event("node", &node.id, name, &node.meta);
        return match previous.and_then(Node::from_object) {
            Some(previous) if only_volumes_differ(previous, node) => None,
            Some(previous) => Some(with_node_changes(base, previous, node)),
            None => Some(base),
        };
    }

    if let Some(service) = Service::from_object(object) {
        let base = new_event("service", &service.id, service.name(), &service.meta);
        return match previous.and_then(Service::from_object) {
            Some(previous) if only_vulnerabilities_differ(previous, service) => {
                vulnerability_event(base, previous, service)
            }
            Some(previous) => Some(with_service_changes(base, previous, service)),
            None => Some(base),
        };
    }

    if let Some(network) = Network::from_object(object) {
        // Read the name from the spec, because a network pending deletion no longer reports one.
        let annotations = network.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
        let name = annotations.map_or("", |annotations| annotations.name.as_str());
        return Some(new_event("network", &network.id, name, &network.meta));
    }

    if let Some(secret) = Secret::from_object(object) {
        return Some(new_event("secret", &secret.id, secret.name(), &secret.meta));
    }

    if let Some(stack) = Stack::from_object(object) {
        let previous = previous.and_then(Stack::from_object);
        return stack_sync::event(action, previous, stack, now);
    }

    let config = Config::from_object(object)?;
    Some(new_event("config", &config.id, config.name(), &config.meta))
}

/// Returns whether only the node's volume inventory changed, which is not part of a Docker node.
fn only_volumes_differ(previous: &Node, node: &Node) -> bool {
    let with_previous_inventory = Node {
        volumes: previous.volumes.clone(),
        sealed_copies: previous.sealed_copies.clone(),
        inventory_status: previous.inventory_status,
        initial_copies: previous.initial_copies.clone(),
        ..node.clone()
    };
    with_previous_inventory != *node
        && *previous == Node { meta: previous.meta, ..with_previous_inventory }
}

/// Returns whether only the result of a scan changed, which is not part of a Docker service.
fn only_vulnerabilities_differ(previous: &Service, service: &Service) -> bool {
    let critical_vulnerabilities = previous.critical_vulnerabilities.clone();
    critical_vulnerabilities != service.critical_vulnerabilities
        && *previous == Service { meta: previous.meta, critical_vulnerabilities, ..service.clone() }
}

/// Turns the update of a service into a `vulnerability` event if a scan found new critical
/// vulnerabilities.
fn vulnerability_event(
    mut event: ClusterEvent,
    previous: &Service,
    service: &Service,
) -> Option<ClusterEvent> {
    let alert = service.critical_vulnerabilities.as_ref()?.alerts.last()?;
    let previous_alert =
        previous.critical_vulnerabilities.as_ref().and_then(|found| found.alerts.last());
    if previous_alert == Some(alert) {
        return None;
    }

    "vulnerability".clone_into(&mut event.action);
    let event = event.with("severity", "critical").with("count", alert.count.to_string());
    Some(event.with("ids", alert.ids.join(",")))
}

/// Returns the Docker action name and the event time.
fn action_and_time(action: ChangeAction, meta: Option<&Meta>, now: i64) -> (&'static str, i64) {
    let (name, time) = match action {
        ChangeAction::Created => ("create", meta.and_then(|meta| meta.created_at.as_ref())),
        ChangeAction::Updated => ("update", meta.and_then(|meta| meta.updated_at.as_ref())),
        ChangeAction::Removed => ("remove", None),
    };
    (name, time.map_or(now, to_nanos))
}

/// Adds attributes for changes to the node's availability, role and state.
fn with_node_changes(event: ClusterEvent, previous: &Node, node: &Node) -> ClusterEvent {
    event
        .with_change("availability", node_availability(previous), node_availability(node))
        .with_change("role", crate::node::role(previous.role()), crate::node::role(node.role()))
        .with_change("state", node_state(previous), node_state(node))
}

fn node_availability(node: &Node) -> &'static str {
    crate::node::availability(node.spec.as_ref().map(NodeSpec::availability).unwrap_or_default())
}

fn node_state(node: &Node) -> &'static str {
    crate::node::state(node.status.as_ref().map(NodeStatus::state).unwrap_or_default())
}

/// Adds attributes for changes to the service's image, replica count and update state.
fn with_service_changes(
    event: ClusterEvent,
    previous: &Service,
    service: &Service,
) -> ClusterEvent {
    let mut event = event.with_change("image", service_image(previous), service_image(service));

    if let (Some(old), Some(new)) = (previous.replicas(), service.replicas()) {
        event = event.with_change("replicas", old, new);
    }

    let old_state = crate::service::update_state(previous.update_state());
    let new_state = crate::service::update_state(service.update_state());
    match (old_state, new_state) {
        (_, "") => event,
        ("", new) => event.with("updatestate.new", new),
        (old, new) => event.with_change("updatestate", old, new),
    }
}

fn service_image(service: &Service) -> &str {
    let container = service.container();
    container.map_or("", |container| &container.image)
}

#[cfg(test)]
mod tests {
    use swarm_api::service_spec::Mode;
    use swarm_api::{
        Annotations, CriticalVulnerabilities, NetworkSpec, ReplicatedMode, ServiceSpec,
        UpdateState, UpdateStatus, VulnerabilityAlert,
    };

    use super::*;

    fn service(replicas: u64, state: UpdateState) -> Service {
        let annotations = Some(Annotations { name: "web".into(), ..Annotations::default() });
        let mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
        let spec = Some(ServiceSpec { annotations, mode, ..ServiceSpec::default() });
        let update_status = Some(UpdateStatus { state: state.into(), ..UpdateStatus::default() });
        Service { id: "s1".into(), spec, update_status, ..Service::default() }
    }

    #[test]
    fn update_event_includes_changed_attributes() {
        let object = service(3, UpdateState::Updating).into_object();
        let previous = service(1, UpdateState::UpdateNone).into_object();
        let actual = convert(ChangeAction::Updated, &object, Some(&previous), 7).unwrap();
        let pairs: Vec<(&str, &str)> =
            actual.attributes.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let expected = [
            ("name", "web"),
            ("replicas.new", "3"),
            ("replicas.old", "1"),
            ("updatestate.new", "updating"),
        ];
        assert_eq!((actual.kind, actual.action.as_str()), ("service", "update"));
        assert_eq!(pairs, expected);
    }

    #[test]
    fn only_new_critical_vulnerabilities_cause_an_event() {
        let scanned = |fingerprints: Vec<u64>| {
            let alert = VulnerabilityAlert { sequence: 1, count: 1, ids: vec!["CVE-1".into()] };
            let critical_vulnerabilities =
                Some(CriticalVulnerabilities { fingerprints, alerts: vec![alert] });
            Service { critical_vulnerabilities, ..service(1, UpdateState::UpdateNone) }
        };
        let update = |previous: Service, service: Service| {
            convert(ChangeAction::Updated, &service.into_object(), Some(&previous.into_object()), 7)
        };
        let found = update(service(1, UpdateState::UpdateNone), scanned(vec![1])).unwrap();
        assert_eq!((&*found.action, &*found.attributes["ids"]), ("vulnerability", "CVE-1"));
        assert!(update(scanned(vec![1]), scanned(Vec::new())).is_none());
    }

    #[test]
    fn network_removal_uses_spec_name_and_current_time() {
        let annotations = Some(Annotations { name: "net".into(), ..Annotations::default() });
        let spec = Some(NetworkSpec { annotations, ..NetworkSpec::default() });
        let network = Network { id: "n1".into(), spec, pending_delete: true, ..Network::default() };
        let actual = convert(ChangeAction::Removed, &network.into_object(), None, 7).unwrap();
        assert_eq!((actual.attributes["name"].as_str(), actual.time_nano), ("net", 7));
    }
}
