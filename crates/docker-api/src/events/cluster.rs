//! Cluster object events, derived from the managers' watch stream. As in Docker, only managers emit
//! them.

use std::time::{Duration, SystemTime};

use swarm_api::object::Stored;
use swarm_api::time::{to_nanos, unix_nanos};
use swarm_api::{
    ChangeAction, Config, Kind, Meta, Network, Node, NodeSpec, NodeStatus, Secret, Service, Stack,
};
use swarm_client::Client;
use swarm_client::watch::{Watch, select_all};
use swarm_docker_types as json;
use swarm_rpc::{WatchEvent, WatchRequest, WatchSelector};
use tonic::Code;

use super::managed_volume::VolumeEvents;
use super::{Event, EventBus, Scope, stack_sync};

/// Delay before retrying the watch. A worker keeps retrying because it may be promoted.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Initial store version. Watching from this version replays all retained changes.
const INITIAL_VERSION: u64 = 1;

/// Emits events for cluster changes while this node is a manager.
pub async fn forward_events(client: &Client, events: &EventBus) {
    let client = client.clone().with_replica_reads();
    let mut watch = new_watch();
    let mut volumes = VolumeEvents::default();

    loop {
        match watch.next(&client).await {
            Ok(message) => {
                let now = unix_nanos(SystemTime::now());
                volumes.sync(&client, message.resync).await;

                for change in &message.events {
                    let object_event = convert(change, now);
                    for event in object_event.into_iter().chain(volumes.apply(change, now)) {
                        events.emit(event);
                    }
                }

                if let Some(tasks) = volumes.take_changed_selectors() {
                    watch.set_selectors(object_selectors().chain(tasks).collect());
                }
            }
            Err(status) => {
                if status.code() == Code::FailedPrecondition {
                    // The node is not in a cluster and may join a different one.
                    watch = new_watch();
                    volumes = VolumeEvents::default();
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

fn object_selectors() -> impl Iterator<Item = WatchSelector> {
    let kinds = [
        Kind::Node,
        Kind::Service,
        Kind::Network,
        Kind::Secret,
        Kind::Config,
        Kind::Volume,
        Kind::Stack,
    ];
    kinds.into_iter().map(select_all)
}

fn new_watch() -> Watch {
    Watch::new(WatchRequest {
        selectors: object_selectors().collect(),
        resume_from: INITIAL_VERSION,
        include_previous: true,
        include_status: false,
    })
}

/// Converts a watch event. `now` is used as the time of removals, which carry no timestamp.
fn convert(event: &WatchEvent, now: i64) -> Option<Event> {
    let object = event.object.as_ref()?;
    let previous = event.previous.as_ref();
    let new_event = |kind, id: &str, name: &str, meta: &Option<Meta>| {
        let (action, time_nano) = action_and_time(event.action(), meta.as_ref(), now);
        Event::new(kind, action, id, Scope::Swarm, time_nano).with("name", name)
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
        return stack_sync::event(event.action(), previous, stack, now);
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
fn vulnerability_event(mut event: Event, previous: &Service, service: &Service) -> Option<Event> {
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
fn with_node_changes(event: Event, previous: &Node, node: &Node) -> Event {
    event
        .with_change("availability", node_availability(previous), node_availability(node))
        .with_change("role", json::node::role(previous.role()), json::node::role(node.role()))
        .with_change("state", node_state(previous), node_state(node))
}

fn node_availability(node: &Node) -> &'static str {
    json::node::availability(node.spec.as_ref().map(NodeSpec::availability).unwrap_or_default())
}

fn node_state(node: &Node) -> &'static str {
    json::node::state(node.status.as_ref().map(NodeStatus::state).unwrap_or_default())
}

/// Adds attributes for changes to the service's image, replica count and update state.
fn with_service_changes(event: Event, previous: &Service, service: &Service) -> Event {
    let mut event = event.with_change("image", service_image(previous), service_image(service));

    if let (Some(old), Some(new)) = (previous.replicas(), service.replicas()) {
        event = event.with_change("replicas", old, new);
    }

    let old_state = json::service::update_state(previous.update_state());
    let new_state = json::service::update_state(service.update_state());
    match (old_state, new_state) {
        (_, "") => event,
        ("", new) => event.with("updatestate.new", new),
        (old, new) => event.with_change("updatestate", old, new),
    }
}

fn service_image(service: &Service) -> &str {
    let container = service.spec.as_ref().and_then(|spec| spec.container());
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
        let event = WatchEvent {
            action: ChangeAction::Updated.into(),
            object: Some(service(3, UpdateState::Updating).into_object()),
            previous: Some(service(1, UpdateState::UpdateNone).into_object()),
        };
        let actual = convert(&event, 7).unwrap();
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
            let (object, previous) = (Some(service.into_object()), Some(previous.into_object()));
            convert(&WatchEvent { action: ChangeAction::Updated.into(), object, previous }, 7)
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
        let object = Some(network.into_object());
        let event = WatchEvent { action: ChangeAction::Removed.into(), object, previous: None };
        let actual = convert(&event, 7).unwrap();
        assert_eq!((actual.attributes["name"].as_str(), actual.time_nano), ("net", 7));
    }
}
