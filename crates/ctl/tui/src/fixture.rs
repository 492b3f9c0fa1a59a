//! Test fixture: a small cluster with objects in various states.

use std::time::{Duration, Instant, SystemTime};

use swarm_api::object::Stored;
use swarm_api::service_spec::Mode;
use swarm_api::time::timestamp;
use swarm_api::{
    Annotations, ChangeAction, ContainerSpec, EngineDescription, ManagerStatus, Meta, Node,
    NodeAvailability, NodeDescription, NodeSpec, NodeState, NodeStatus, Reachability,
    ReplicatedMode, Resources, Service, ServiceCounts, ServiceSpec, ServiceStatus, Task, TaskError,
    TaskSpec, TaskState, TaskStatus, UpdateState, UpdateStatus,
};
use swarm_client::cache::{Cache, Update, index_by_id};
use swarm_rpc::{GetUsageResponse, UsageSample, UsageSeries, WatchEvent, WatchMessage};

use super::state::{Now, State};

const GIB: u64 = 1 << 30;

/// Returns the time `seconds` after the test epoch.
pub fn time_at(seconds: u64) -> Now {
    static EPOCH: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    let elapsed = Duration::from_secs(seconds);
    let instant = *EPOCH.get_or_init(Instant::now) + elapsed;
    Now { instant, time: SystemTime::UNIX_EPOCH + elapsed }
}

/// Returns the cluster state at t = 1000 s.
pub fn state() -> State {
    let mut state = State::default();
    let nodes = vec![
        node("m1", NodeAvailability::Active, true),
        node("w1", NodeAvailability::Drain, false),
        node("w2", NodeAvailability::Active, false),
    ];

    let mut web = service("web", 3, "nginx:1");
    let updating = UpdateState::Updating.into();
    web.update_status = Some(UpdateStatus { state: updating, ..UpdateStatus::default() });
    let services = vec![web, service("db", 1, "postgres:17"), service("x\x1b[2J", 0, "busybox")];

    let message = "no suitable node (1 node not available)";
    let tasks = vec![
        task("web", 1, "m1", TaskState::Running, ""),
        task("web", 2, "w1", TaskState::Running, ""),
        task("web", 3, "", TaskState::Pending, message),
        task("db", 1, "m1", TaskState::Running, ""),
    ];

    let snapshot = Cache {
        nodes: index_by_id(nodes),
        services: index_by_id(services),
        statuses: [status("web", 2, 3, Some(message)), status("db", 1, 1, None)].into(),
        tasks: index_by_id(tasks),
        ..Cache::default()
    };
    state.apply(Update::Snapshot(Box::new(snapshot)), time_at(900));

    let mut down_node = node("w2", NodeAvailability::Active, false);
    down_node.status.get_or_insert_default().set_state(NodeState::NodeDown);
    let mut failed = task("web", 2, "w1", TaskState::Failed, "non-zero exit (1)");
    failed.id = "old".into();
    failed.desired_state = TaskState::Shutdown.into();
    state.apply(changed_update(down_node.into_object()), time_at(940));
    state.apply(changed_update(failed.into_object()), time_at(990));

    state.usage = usage().into();
    state.apply(Update::Confirmed(Vec::new()), time_at(999));
    state
}

fn changed_update(object: swarm_api::Object) -> Update {
    let action = ChangeAction::Updated.into();
    let events = vec![WatchEvent { action, object: Some(object), previous: None }];
    Update::Changed(WatchMessage { events, ..WatchMessage::default() })
}

fn status(name: &str, running: u64, desired: u64, error: Option<&str>) -> (String, ServiceStatus) {
    let counts = Some(ServiceCounts { running, desired, ..ServiceCounts::default() });
    let errors = error.map(|message| TaskError { message: message.into(), ..TaskError::default() });
    let errors = errors.into_iter().collect();
    (format!("{name}-id"), ServiceStatus { counts, errors, ..ServiceStatus::default() })
}

fn annotations_for(name: &str) -> Option<Annotations> {
    Some(Annotations { name: name.into(), ..Annotations::default() })
}

fn node(name: &str, availability: NodeAvailability, is_leader: bool) -> Node {
    let resources =
        Resources { nano_cpus: 2_000_000_000, memory_bytes: 4 << 30, ..Resources::default() };
    let engine = EngineDescription { version: "0.1.0".into(), ..EngineDescription::default() };
    let reachability = Reachability::Reachable.into();
    Node {
        id: format!("{name}-id"),
        spec: Some(NodeSpec { availability: availability.into(), ..NodeSpec::default() }),
        description: Some(NodeDescription {
            hostname: name.into(),
            resources: Some(resources),
            engine: Some(engine),
            ..NodeDescription::default()
        }),
        status: Some(NodeStatus {
            state: NodeState::NodeReady.into(),
            addr: "10.0.0.1".into(),
            ..NodeStatus::default()
        }),
        manager_status: is_leader.then(|| ManagerStatus {
            leader: true,
            reachability,
            ..ManagerStatus::default()
        }),
        ..Node::default()
    }
}

fn service(name: &str, replicas: u64, image: &str) -> Service {
    let container = Some(ContainerSpec { image: image.into(), ..ContainerSpec::default() });
    let spec = ServiceSpec {
        annotations: annotations_for(name),
        mode: Some(Mode::Replicated(ReplicatedMode { replicas })),
        task: Some(TaskSpec { container, ..TaskSpec::default() }),
        ..ServiceSpec::default()
    };
    Service { id: format!("{name}-id"), spec: Some(spec), ..Service::default() }
}

fn task(service: &str, slot: u64, node: &str, state: TaskState, message: &str) -> Task {
    let container = Some(ContainerSpec { image: "nginx:1".into(), ..ContainerSpec::default() });
    Task {
        id: format!("{service}-{slot}-task-id"),
        meta: Some(Meta { created_index: slot, ..Meta::default() }),
        spec: Some(TaskSpec { container, ..TaskSpec::default() }.into()),
        service_id: format!("{service}-id"),
        slot,
        node_id: if node.is_empty() { String::new() } else { format!("{node}-id") },
        service_annotations: annotations_for(service),
        status: Some(TaskStatus {
            timestamp: Some(timestamp(time_at(700).time)),
            state: state.into(),
            message: message.into(),
            ..TaskStatus::default()
        }),
        desired_state: TaskState::Running.into(),
        ..Task::default()
    }
}

fn series(id: &str, nano_cpus: u64, memory_bytes: u64) -> UsageSeries {
    let sample = UsageSample {
        nano_cpus,
        memory_bytes,
        disk_bytes: 95 * GIB,
        disk_total: 100 * GIB,
        ..UsageSample::default()
    };
    UsageSeries { id: id.into(), samples: vec![sample] }
}

fn usage() -> GetUsageResponse {
    GetUsageResponse {
        nodes: vec![series("m1-id", 500_000_000, 2 * GIB)],
        services: vec![series("web-id", 1_500_000_000, GIB / 4), series("db-id", 0, GIB)],
        tasks: vec![series("web-1-task-id", 1_250_000_000, GIB / 8)],
        ..GetUsageResponse::default()
    }
}
