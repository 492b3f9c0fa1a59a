//! A simulated cluster of thousands of agents that is given millions of tasks at once: how long until all of them are
//! assigned, and until all are reported as running, and how large the leader becomes.
//!
//! Real are the leader's life (passes, dispatcher and all others), Raft on three replicas in processes of their own, and
//! their disks. Simulated are the agents: they live in the leader's process, call its dispatcher without TLS between, and
//! run nothing. `cargo xtask bench fleet` runs it; a line per figure, with tabs between name, unit and value.
//!
//! `fleet FOLDER AGENTS TASKS` makes its files in FOLDER, which must not exist, and removes it.
#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "a measurement, run by hand")]

mod agent;
mod progress;
mod replicas;
#[path = "../../../raft-store/examples/measure/tcp.rs"]
mod tcp;

use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use swarm_api::{
    Annotations, ContainerSpec, Node, NodeDescription, NodeRole, NodeSpec, NodeStatus,
    ReplicatedMode, Resources, Service, ServiceSpec, TaskSpec, service_spec, time,
};
use swarm_ca::Root;
use swarm_manager::ClusterSeed;
use swarm_manager::clock::Clock;
use swarm_manager::dispatch::Dispatcher;
use swarm_manager::simulation::{LeaderState, TermRunner};
use swarm_raft_store::{Replica, Store};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use progress::Progress;

const CLUSTER: &str = "fleet";
/// Tasks of each service.
const REPLICAS: usize = 1_000;
/// Nodes written in one transaction.
const NODE_BATCH_SIZE: usize = 500;
/// Services written in one.
const SERVICE_BATCH_SIZE: usize = 50;

fn main() -> Result<(), &'static str> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["follower", id, addr, dir] => {
            runtime.block_on(replicas::run_follower(id, addr, Path::new(dir)));
            Ok(())
        }
        [dir, agents, tasks] => {
            let _scratch = ScratchDir(dir);
            runtime.block_on(measure(
                Path::new(dir),
                agents.parse().unwrap(),
                tasks.parse().unwrap(),
            ))
        }
        _ => Err("usage: fleet FOLDER AGENTS TASKS"),
    }
}

/// Removed also when the measurement fails.
struct ScratchDir<'a>(&'a str);

impl Drop for ScratchDir<'_> {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(self.0);
    }
}

async fn measure(dir: &Path, agents: usize, tasks: usize) -> Result<(), &'static str> {
    let (replica, _followers) = replicas::start(dir).await;
    let cancel = CancellationToken::new();
    let mut state = start_leader(&replica, &cancel).await;
    let dispatcher = state.borrow().services().unwrap().dispatcher.clone();
    let store = replica.store();
    tokio::select! {
        () = run_workload(&store, &dispatcher, &cancel, (agents, tasks)) => {
            cancel.cancel();
            Ok(())
        }
        _ = state.wait_for(|state| state.services().is_none()) => {
            Err("the leader has lost its leadership")
        }
    }
}

/// Joins the agents, gives them the tasks, and tells how long it takes.
async fn run_workload(
    store: &Store,
    dispatcher: &Dispatcher,
    cancel: &CancellationToken,
    (agents, tasks): (usize, usize),
) {
    let print_metric = |name: &str, unit: &str, value: f64| {
        println!("simulated: {name}, {agents} agents, {tasks} tasks\t{unit}\t{value}");
    };
    let start = Instant::now();
    create_nodes(store, agents).await;
    for number in 0..agents {
        tokio::spawn(agent::run(dispatcher.clone(), node_id(number), cancel.clone()));
    }
    progress::wait_for_nodes(store, agents).await;
    print_metric("all agents registered", "s", start.elapsed().as_secs_f64());
    let mut progress = Progress::new(store);
    let start = Instant::now();
    deploy(store, tasks).await;
    progress.wait(tasks, |count| count.assigned).await;
    print_metric("all tasks assigned", "s", start.elapsed().as_secs_f64());
    progress.wait(tasks, |count| count.running).await;
    print_metric("all tasks reported running", "s", start.elapsed().as_secs_f64());
    let (current, peak) = progress::memory();
    print_metric("memory of the leader with the agents in it", "MiB", current);
    print_metric("the same at its peak", "MiB", peak);
}

/// Lives the leader's life on the replica until cancelled. It leads when this returns.
async fn start_leader(
    replica: &Replica,
    cancel: &CancellationToken,
) -> watch::Receiver<LeaderState> {
    let (sender, mut state) = watch::channel(LeaderState::Unknown);
    let seed = ClusterSeed {
        root: Root::generate(CLUSTER, SystemTime::now()).unwrap(),
        cluster_id: CLUSTER.to_owned(),
        node_id: replicas::name(1),
        hostname: replicas::name(1),
        availability: swarm_api::NodeAvailability::Drain,
        default_addr_pool: Vec::new(),
        // Every node has an address in the ingress network.
        subnet_size: 16,
        data_path_port: 0,
    };
    let runner = TermRunner {
        replica: replica.clone(),
        store: replica.store(),
        clock: Clock::system(),
        local_id: replicas::name(1),
        seed: Some(seed),
        leader_state: sender,
        cancel: cancel.clone(),
    };
    tokio::spawn(async move { runner.run().await.unwrap() });
    state.wait_for(|state| state.services().is_some()).await.unwrap();
    state
}

fn node_id(number: usize) -> String {
    format!("node{number:021}")
}

/// The workers, as registration would leave them.
async fn create_nodes(store: &Store, agents: usize) {
    let numbers: Vec<usize> = (0..agents).collect();
    for batch in numbers.chunks(NODE_BATCH_SIZE) {
        let result = store.transact(now(), |tx| batch.iter().try_for_each(|n| tx.create(node(*n))));
        let result: Result<(), swarm_raft_store::StoreError> = result.await;
        result.unwrap();
    }
}

fn node(number: usize) -> Node {
    let resources =
        Resources { nano_cpus: 64_000_000_000, memory_bytes: 256 << 30, ..Default::default() };
    Node {
        id: node_id(number),
        spec: Some(NodeSpec {
            annotations: Some(Annotations::default()),
            desired_role: NodeRole::Worker.into(),
            ..NodeSpec::default()
        }),
        role: NodeRole::Worker.into(),
        description: Some(NodeDescription {
            hostname: format!("host-{number}"),
            resources: Some(resources),
            ..NodeDescription::default()
        }),
        status: Some(NodeStatus::default()),
        ..Node::default()
    }
}

/// Services with so many tasks in all, some with each commit, as when many clients make them at the same time.
async fn deploy(store: &Store, tasks: usize) {
    let numbers: Vec<usize> = (0..tasks.div_ceil(REPLICAS)).collect();
    for batch in numbers.chunks(SERVICE_BATCH_SIZE) {
        let replicas = |number: usize| REPLICAS.min(tasks - number * REPLICAS);
        let result = store.transact(now(), |tx| {
            batch.iter().try_for_each(|number| tx.create(service(*number, replicas(*number))))
        });
        let result: Result<(), swarm_raft_store::StoreError> = result.await;
        result.unwrap();
    }
}

fn service(number: usize, replicas: usize) -> Service {
    let name = format!("service{number:018}");
    let container = ContainerSpec { image: "app:1".into(), ..ContainerSpec::default() };
    let spec = ServiceSpec {
        annotations: Some(Annotations { name: name.clone(), ..Annotations::default() }),
        task: Some(TaskSpec { container: Some(container), ..TaskSpec::default() }),
        mode: Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: replicas as u64 })),
        ..ServiceSpec::default()
    };
    Service { id: name, spec: Some(spec), ..Service::default() }
}

fn now() -> i64 {
    time::unix_nanos(SystemTime::now())
}

/// How long anything may take.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3600);
