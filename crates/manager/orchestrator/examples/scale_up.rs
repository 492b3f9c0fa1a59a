//! Measures the latency of adding a few tasks to a cluster with one million tasks, from the request
//! until all are assigned and committed. Uses a store without Raft. The output is read by
//! `cargo xtask bench manager/scale-up`.

use std::time::{Duration, Instant};

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{
    Annotations, Cluster, ClusterSpec, ContainerSpec, Network, NetworkAttachment,
    NetworkAttachmentConfig, NetworkSpec, Node, NodeDescription, NodeSpec, NodeState, NodeStatus,
    ReplicatedMode, Resources, Service, ServiceSpec, Task, TaskSpec, TaskState, TaskStatus,
    service_spec,
};
use swarm_raft_store::{Store, StoreError};
use tokio_util::sync::CancellationToken;

type BenchResult<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const NODES: usize = 10_000;
const TASKS_PER_SERVICE: usize = 100;
const TASKS_PER_ROUND: usize = 10;
const ROUNDS: usize = 20;
/// Maximum number of tasks created per transaction.
const TASK_BATCH_SIZE: usize = 2_000;
/// Timeout that allows for the first pass, which scans all objects.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

#[tokio::main]
async fn main() -> BenchResult<()> {
    let tasks: usize = std::env::args().nth(1).map_or(Ok(1_000_000), |n| n.parse())?;
    let store = Store::standalone();
    populate_store(&store, tasks / TASKS_PER_SERVICE).await?;
    let cancel = CancellationToken::new();
    let (orchestrator_store, orchestrator_cancel) = (store.clone(), cancel.clone());
    let start = Instant::now();
    let orchestrator = tokio::spawn(async move {
        swarm_orchestrator::run(orchestrator_store, orchestrator_cancel).await
    });
    // The orchestrator creates the last service's tasks, so their assignment implies that all other
    // services were processed.
    wait_for_assigned(&store, tasks / TASKS_PER_SERVICE, TASKS_PER_SERVICE).await?;
    println!("first pass over {tasks} tasks\ts\t{}", start.elapsed().as_secs_f64());
    let mut latencies = Vec::new();
    for round in 1..=ROUNDS {
        let replicas = TASKS_PER_SERVICE + round * TASKS_PER_ROUND;
        let start = Instant::now();
        scale(&store, tasks / TASKS_PER_SERVICE, replicas).await?;
        wait_for_assigned(&store, tasks / TASKS_PER_SERVICE, replicas).await?;
        latencies.push((start.elapsed().as_secs_f64() * 1000.0).to_string());
    }
    println!("{TASKS_PER_ROUND} more tasks among {tasks}\tms\t{}", latencies.join(","));
    cancel.cancel();
    Ok(orchestrator.await??)
}

fn id(kind: &str, number: usize) -> String {
    format!("{kind}{number:0width$}", width = 25 - kind.len())
}

fn annotations(name: String) -> Option<Annotations> {
    Some(Annotations { name, ..Annotations::default() })
}

/// Creates `services` services with running tasks, some attached to a network, plus one service
/// without tasks.
async fn populate_store(store: &Store, services: usize) -> BenchResult<()> {
    let now = UnixTime::from(std::time::SystemTime::now());
    let cluster =
        ClusterSpec { annotations: annotations("default".into()), ..ClusterSpec::default() };
    let net = |name: &str, ingress| NetworkSpec {
        annotations: annotations(name.to_owned()),
        ingress,
        driver: "overlay".into(),
        ..NetworkSpec::default()
    };
    store
        .transact(now, |tx| {
            let spec = Some(cluster.clone());
            tx.create(Cluster { id: id("c", 0), spec, ..Cluster::default() })?;
            for (number, name) in ["ingress", "app"].into_iter().enumerate() {
                let spec = Some(net(name, number == 0));
                tx.create(Network { id: id("net", number), spec, ..Network::default() })?;
            }
            (0..NODES).try_for_each(|n| tx.create(node(n)))
        })
        .await?;
    for service in 0..=services {
        let has_tasks = service < services;
        store.transact(now, |tx| tx.create(new_service(service, TASKS_PER_SERVICE))).await?;
        let slots: Vec<usize> = (0..if has_tasks { TASKS_PER_SERVICE } else { 0 }).collect();
        for batch in slots.chunks(TASK_BATCH_SIZE) {
            store
                .transact(now, |tx| {
                    batch.iter().try_for_each(|slot| tx.create(task(service, *slot, now)))
                })
                .await?;
        }
    }
    Ok(())
}

fn node(number: usize) -> Node {
    let resources =
        Resources { nano_cpus: 64_000_000_000, memory_bytes: 256 << 30, ..Default::default() };
    Node {
        id: id("node", number),
        spec: Some(NodeSpec {
            annotations: annotations(id("node", number)),
            ..NodeSpec::default()
        }),
        description: Some(NodeDescription {
            hostname: format!("host-{number}"),
            resources: Some(resources),
            ..NodeDescription::default()
        }),
        status: Some(NodeStatus { state: NodeState::NodeReady.into(), ..NodeStatus::default() }),
        ..Node::default()
    }
}

fn task_spec(service: usize) -> TaskSpec {
    let container = ContainerSpec { image: "app:1".into(), ..ContainerSpec::default() };
    // The service that is scaled up requires address allocation.
    let network = NetworkAttachmentConfig { target: id("net", 1), ..Default::default() };
    let networks = if service.is_multiple_of(100) { vec![network] } else { Vec::new() };
    TaskSpec { container: Some(container), networks, ..TaskSpec::default() }
}

fn new_service(number: usize, replicas: usize) -> Service {
    let mode = ReplicatedMode { replicas: replicas as u64 };
    Service {
        id: id("service", number),
        spec: Some(ServiceSpec {
            annotations: annotations(id("service", number)),
            task: Some(task_spec(number)),
            mode: Some(service_spec::Mode::Replicated(mode)),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

fn task(service: usize, slot: usize, now: UnixTime) -> Task {
    let number = service * TASKS_PER_SERVICE + slot;
    let spec = task_spec(service);
    let has_network = !spec.networks.is_empty();
    let address = std::net::Ipv4Addr::from(0x0A00_1000_u32 + number as u32 % 3000).to_string();
    let attachment = NetworkAttachment { network_id: id("net", 1), address, ..Default::default() };
    let timestamp = Some(now.into());
    Task {
        id: id("task", number),
        spec: Some(spec.into()),
        service_id: id("service", service),
        slot: slot as u64 + 1,
        node_id: id("node", number % NODES),
        service_annotations: annotations(id("service", service)),
        status: Some(TaskStatus {
            state: TaskState::Running.into(),
            timestamp,
            ..TaskStatus::default()
        }),
        desired_state: TaskState::Running.into(),
        networks: if has_network { vec![attachment] } else { Vec::new() },
        ..Task::default()
    }
}

async fn scale(store: &Store, number: usize, replicas: usize) -> BenchResult<()> {
    let now = UnixTime::from(std::time::SystemTime::now());
    let scaled = store.transact(now, |tx| {
        let missing = || StoreError::NotFound { kind: "service", id: id("service", number) };
        let mut service = tx
            .view()
            .get::<Service>(Id::new(&id("service", number)))
            .cloned()
            .ok_or_else(missing)?;
        service.spec = new_service(number, replicas).spec;
        tx.update(service)
    });
    Ok(scaled.await?)
}

/// Waits until `replicas` tasks of the service are assigned.
async fn wait_for_assigned(store: &Store, number: usize, replicas: usize) -> BenchResult<()> {
    let mut events = store.subscribe();
    let assigned = async {
        loop {
            let (view, service_id) = (store.view(), id("service", number));
            let tasks = view.tasks_by_service(Id::new(&service_id));
            if tasks.filter(|t| t.state() >= TaskState::Assigned).count() >= replicas {
                return;
            }
            if events.next().await.is_err() {
                events.resync();
            }
        }
    };
    Ok(tokio::time::timeout(WAIT_TIMEOUT, assigned).await?)
}
