//! A simulated cluster with nodes, stacks and tasks, including some failing tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::{Stream, StreamExt, stream};
use parking_lot::{Mutex, MutexGuard};
use swarm_api::object::Stored;
use swarm_api::service_spec::Mode;
use swarm_api::time::timestamp;
use swarm_rpc::prelude::*;
use tokio::sync::broadcast;
use tokio_stream::wrappers::BroadcastStream;

/// Sample services as (stack, name, image).
const SERVICES: [(&str, &str, &str); 11] = [
    ("shop", "shop_web", "nginx:1.27"),
    ("shop", "shop_api", "registry.example.com/shop/api:4.2.1"),
    ("shop", "shop_db", "postgres:17"),
    ("shop", "shop_cache", "redis:7.4"),
    (
        "recommendations-production",
        "recommendations-production_customer-similarity-nightly-batch-importer",
        "registry.example.com:5000/recommendations/similarity-importer:2026-12-21-build.4711",
    ),
    ("metrics", "metrics_prometheus", "prom/prometheus:v3.1.0"),
    ("metrics", "metrics_grafana", "grafana/grafana:11.4.0"),
    ("blog", "blog_ghost", "ghost:5"),
    ("blog", "blog_<script>alert(1)</script>", "mysql:8.4"),
    ("", "registry", "registry:3"),
    ("", "batch", "busybox:latest"),
];
const GIB: i64 = 1 << 30;

/// Handle to the simulated cluster. Clones share the same state.
#[derive(Clone)]
pub struct FakeCluster {
    state: Arc<Mutex<State>>,
    changes: broadcast::Sender<WatchMessage>,
}

/// Cluster objects, in the format of the managers' store.
pub struct State {
    pub cluster: Cluster,
    pub nodes: Vec<Node>,
    pub services: Vec<Service>,
    pub tasks: Vec<Task>,
    version: u64,
}

fn seconds_ago(seconds: u64) -> Option<prost_types::Timestamp> {
    Some(timestamp(SystemTime::now() - Duration::from_secs(seconds)))
}

fn annotations(name: &str, stack: &str) -> Option<Annotations> {
    let label = (stack::NAMESPACE_LABEL.to_owned(), stack.to_owned());
    let labels = [label].into_iter().filter(|_| !stack.is_empty()).collect();
    Some(Annotations { name: name.to_owned(), labels })
}

impl State {
    /// Returns simplified service statuses, by service ID.
    pub fn statuses(&self) -> BTreeMap<String, ServiceStatus> {
        let status = |service: &Service| {
            let tasks = self.tasks.iter().filter(|t| t.service_id == service.id && t.should_run());
            let (running, waiting): (Vec<_>, Vec<_>) =
                tasks.partition(|task| task.state() == TaskState::Running);
            let running = running.len() as u64;
            let desired = service.replicas().unwrap_or(running);
            let to_error = |t: &Task| TaskError {
                message: t.pending_reason(),
                retry_at: t.start_after,
                is_progress: false,
            };
            let error = waiting.into_iter().map(to_error).find(|error| !error.message.is_empty());
            ServiceStatus {
                counts: Some(ServiceCounts { running, desired, ..ServiceCounts::default() }),
                degraded: running < desired,
                errors: error.into_iter().collect(),
                rollout: Some(RolloutStatus {
                    done: running,
                    total: desired,
                    ..Default::default()
                }),
            }
        };
        self.services.iter().map(|service| (service.id.clone(), status(service))).collect()
    }

    fn next_meta(&mut self, age_secs: u64) -> Option<Meta> {
        self.version += 1;
        let version = Some(Version { index: self.version });
        let (created_at, updated_at) = (seconds_ago(age_secs), seconds_ago(age_secs / 2));
        Some(Meta { version, created_at, updated_at, created_index: self.version })
    }

    fn add_node(&mut self, number: usize) {
        let is_manager = number < 3;
        let name = match number {
            0..3 => format!("m{}", number + 1),
            3 => "ip-10-0-112-34.eu-central-1.compute.internal".to_owned(),
            _ => format!("w{}", number - 2),
        };
        let resources =
            Resources { nano_cpus: 8_000_000_000, memory_bytes: 32 * GIB, ..Default::default() };
        let description = NodeDescription {
            hostname: name,
            platform: Some(Platform { architecture: "amd64".into(), os: "linux".into() }),
            resources: Some(resources),
            engine: Some(EngineDescription { version: "0.1.0".into(), ..Default::default() }),
            ..NodeDescription::default()
        };
        let reachability = Reachability::Reachable.into();
        let manager =
            ManagerStatus { leader: number == 0, reachability, ..ManagerStatus::default() };
        let state = if number == 5 { NodeState::NodeDown } else { NodeState::NodeReady };
        let addr = format!("10.0.0.{}", number + 1);
        let status =
            NodeStatus { state: state.into(), since: seconds_ago(190), addr, ..Default::default() };
        let mut spec = NodeSpec { annotations: annotations("", ""), ..NodeSpec::default() };
        if number == 4 {
            spec.set_availability(NodeAvailability::Drain);
        }
        let node = Node {
            id: format!("node{number:021}"),
            meta: self.next_meta(90_000),
            role: i32::from(is_manager),
            spec: Some(spec),
            description: Some(description),
            status: Some(status),
            manager_status: is_manager.then_some(manager),
            ..Node::default()
        };
        self.nodes.push(node);
    }

    fn add_service(&mut self, number: usize, replicas: u64) {
        let (stack, name, image) = SERVICES[number % SERVICES.len()];
        let round = number / SERVICES.len();
        let name = if round == 0 { name.to_owned() } else { format!("{name}-{round}") };
        let container = ContainerSpec { image: image.into(), ..ContainerSpec::default() };
        let task = TaskSpec { container: Some(container), ..TaskSpec::default() };
        let mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
        let annotations = annotations(&name, stack);
        let spec = ServiceSpec { annotations, task: Some(task), mode, ..ServiceSpec::default() };
        let mut previous = spec.clone();
        previous.task.get_or_insert_default().container.get_or_insert_default().image =
            "old:1".into();
        let port = PortConfig { target: 80, published: 8080 + number as u32, ..Default::default() };
        let ports = if number.is_multiple_of(3) { vec![port] } else { Vec::new() };
        let update = UpdateStatus {
            state: UpdateState::Updating.into(),
            started_at: seconds_ago(12),
            message: "update in progress".into(),
            ..UpdateStatus::default()
        };
        let service = Service {
            id: format!("service{number:018}"),
            meta: self.next_meta(7000 + 5000 * number as u64),
            previous_spec: Some(previous.clone()),
            history: vec![Revision {
                number: 1,
                spec: Some(previous),
                replaced_at: seconds_ago(600),
                ..Revision::default()
            }],
            spec: Some(spec),
            endpoint: Some(Endpoint { ports, ..Endpoint::default() }),
            update_status: (number == 1).then_some(update),
            ..Service::default()
        };
        for slot in 1..=replicas {
            let variant = (number * 7 + slot as usize) % 41;
            self.add_task(&service, slot, variant);
        }
        self.services.push(service);
    }

    /// Adds a task. Some values of `variant` produce a pending, starting or failing task.
    fn add_task(&mut self, service: &Service, slot: u64, variant: usize) -> Task {
        let available_nodes: Vec<&Node> =
            self.nodes.iter().filter(|node| node.is_available()).collect();
        let node = available_nodes
            .get((self.version as usize * 7 + slot as usize) % available_nodes.len().max(1));
        let mut node_id = node.map_or_else(String::new, |node| node.id.clone());
        let (state, message, consecutive_failures) = match variant {
            3 => (TaskState::Pending, "no suitable node (insufficient resources on 2 nodes)", 0),
            9 => (TaskState::Starting, "starting", 0),
            17 => (TaskState::Ready, "prepared", 4),
            _ => (TaskState::Running, "started", 0),
        };
        if state == TaskState::Pending {
            node_id.clear();
        }
        let annotations = service.spec.as_ref().and_then(|spec| spec.annotations.clone());
        let age = if state == TaskState::Running { 300 * slot } else { 7 };
        let container =
            ContainerStatus { container_id: "c0ffee123456".into(), ..Default::default() };
        let mut task = Task {
            id: format!("task{:021}", self.version),
            meta: self.next_meta(age),
            spec: service.task_spec().cloned().map(Into::into),
            service_id: service.id.clone(),
            slot,
            node_id,
            service_annotations: annotations,
            status: Some(TaskStatus {
                timestamp: seconds_ago(age),
                state: state.into(),
                message: message.into(),
                container: Some(container),
                ..TaskStatus::default()
            }),
            desired_state: TaskState::Running.into(),
            consecutive_failures,
            ..Task::default()
        };
        if consecutive_failures > 0 {
            task.set_desired_state(TaskState::Ready);
            task.start_after = Some(timestamp(SystemTime::now() + Duration::from_secs(20)));
            let mut failed = Task { id: format!("failed{:019}", self.version), ..task.clone() };
            failed.set_desired_state(TaskState::Shutdown);
            let status = failed.status.get_or_insert_default();
            status.set_state(TaskState::Failed);
            status.err = "task: non-zero exit (1)".into();
            failed.meta.get_or_insert_default().created_index -= 1;
            self.tasks.push(failed);
        }
        self.tasks.push(task.clone());
        task
    }

    /// Returns the current usage of nodes and services.
    pub fn usage(&self) -> GetUsageResponse {
        let series = |(index, id): (usize, &String)| UsageSeries {
            id: id.clone(),
            samples: vec![usage_sample(index, 0)],
        };
        GetUsageResponse {
            nodes: self.nodes.iter().map(|node| &node.id).enumerate().map(series).collect(),
            services: self.services.iter().map(|s| &s.id).enumerate().map(series).collect(),
            ..GetUsageResponse::default()
        }
    }

    /// Returns three hours of usage for each ID.
    pub fn usage_history(&self, ids: Vec<String>) -> swarm_rpc::GetUsageHistoryResponse {
        let mut series = Vec::new();
        for (index, id) in ids.into_iter().enumerate() {
            let sample = |age| swarm_rpc::HistorySample {
                timestamp: seconds_ago(age * 12),
                interval_seconds: 12,
                usage: Some(usage_sample(index, age)),
                ..Default::default()
            };
            series.push(swarm_rpc::HistorySeries {
                id,
                samples: (0..900).rev().map(sample).collect(),
            });
        }
        swarm_rpc::GetUsageHistoryResponse { series, complete_since: None, now: seconds_ago(0) }
    }

    /// Returns sample audit events.
    pub fn audit_events(&self) -> Vec<AuditEvent> {
        let event = |seconds, user: &str, action: &str, object: &str, outcome: &str| AuditEvent {
            timestamp: seconds_ago(seconds),
            user: user.into(),
            source_addr: "192.0.2.7:51234".into(),
            action: action.into(),
            object: object.into(),
            outcome: outcome.into(),
            ..AuditEvent::default()
        };
        vec![
            event(9000, "root@m1", "create_service", "service shop_web", "done"),
            event(600, "ci", "update_service", "service shop_api", "done"),
            event(31, "ben", "remove_service", "service shop_db", "permission_denied"),
        ]
    }
}

impl FakeCluster {
    /// Creates a cluster with the specified numbers of nodes and services, and approximately
    /// `tasks` tasks.
    pub fn new(nodes: usize, tasks: usize, services: usize) -> Self {
        let cluster = Cluster {
            spec: Some(ClusterSpec { annotations: annotations("prod", ""), ..Default::default() }),
            ..Cluster::default()
        };
        let version = 1000;
        let mut state = State { cluster, nodes: vec![], services: vec![], tasks: vec![], version };
        (0..nodes).for_each(|number| state.add_node(number));
        for number in 0..services {
            state.add_service(number, (tasks / services).max(1) as u64);
        }
        Self { state: Arc::new(Mutex::new(state)), changes: broadcast::channel(64).0 }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Moves a task to another node to simulate rebalancing.
    pub fn step(&self) {
        let mut state = self.state();
        let index = state.version as usize * 13 % state.tasks.len();
        let mut old = state.tasks.remove(index);
        let service = state.services.iter().find(|service| service.id == old.service_id).cloned();
        let Some(service) = service else { return };
        let new = state.add_task(&service, old.slot, index % 41);
        old.meta = state.next_meta(1);
        old.set_desired_state(TaskState::Shutdown);
        old.status.get_or_insert_default().set_state(TaskState::Shutdown);
        old.status.get_or_insert_default().timestamp = seconds_ago(0);
        state.tasks.push(old.clone());
        drop(state);
        self.publish([old.into_object(), new.into_object()]);
    }

    /// Updates the spec of a service.
    pub fn update_service(&self, request: UpdateServiceRequest) {
        let mut state = self.state();
        let meta = state.next_meta(0);
        let existing = state.services.iter_mut().find(|service| service.id == request.service_id);
        let Some(service) = existing else { return };
        (service.spec, service.meta) = (request.spec.or(service.spec.take()), meta);
        let object = service.clone().into_object();
        drop(state);
        self.publish([object]);
    }

    fn publish(&self, objects: impl IntoIterator<Item = Object>) {
        let event = |object| WatchEvent {
            action: ChangeAction::Updated.into(),
            object: Some(object),
            previous: None,
        };
        let events = objects.into_iter().map(event).collect();
        let statuses = self.state().statuses();
        // Fails if there are no subscribers.
        let _ = self.changes.send(WatchMessage { events, statuses, ..WatchMessage::default() });
    }

    /// Streams subsequent changes after an initial empty message.
    pub fn watch(&self) -> impl Stream<Item = WatchMessage> + Send + use<> {
        let changes = BroadcastStream::new(self.changes.subscribe());
        let changes = changes.filter_map(|change| std::future::ready(change.ok()));
        stream::iter([WatchMessage::default()]).chain(changes)
    }

    /// Streams sample logs at one line per second.
    pub fn logs(&self) -> impl Stream<Item = SubscribeLogsMessage> + Send + use<> {
        let tasks: Vec<String> = self.state().tasks.iter().map(|task| task.id.clone()).collect();
        stream::unfold(0_usize, move |number| {
            let task_id = tasks[number % tasks.len()].clone();
            async move {
                if number > 40 {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                let text = match number % 9 {
                    4 => "<b>not bold</b> <script>alert('log')</script>".to_owned(),
                    7 => "\x1b[31merror\x1b[0m: connection to shop_db refused, retrying".to_owned(),
                    n => format!("GET /products/{number}?page={n} 200 {}ms", number * 7 % 90),
                };
                let message = LogMessage {
                    context: Some(LogContext { task_id, ..LogContext::default() }),
                    timestamp: seconds_ago(0),
                    stream: if number % 9 == 7 { 2 } else { 1 },
                    data: text.into(),
                    ..LogMessage::default()
                };
                let messages = vec![message];
                Some((SubscribeLogsMessage { messages, ..Default::default() }, number + 1))
            }
        })
    }
}

/// Returns the usage of the object with `index`, `age` samples ago.
fn usage_sample(index: usize, age: u64) -> UsageSample {
    let wave = (age as f64 / 60.0 + index as f64).sin() + (age as f64 / 7.0).cos() / 4.0 + 1.4;
    UsageSample {
        timestamp: seconds_ago(age * 12),
        nano_cpus: (wave * 1.3e9) as u64,
        memory_bytes: (wave * 0.4e9) as u64 + 9_000_000_000,
        rx_rate: (wave * 3e6) as u64,
        tx_rate: (wave * 9e6) as u64,
        disk_bytes: 220_000_000_000 - age * 9_000_000,
        disk_total: 500_000_000_000,
    }
}
