//! Scale benchmark with thousands of simulated agents and millions of tasks. Measures the time until all tasks are
//! assigned and running, and the leader's memory usage.
//!
//! The leader (reconcilers, dispatcher and all other components), the three Raft replica processes and their disks are
//! real. The agents are simulated: they run in the leader process, call the dispatcher without TLS, and start no
//! containers. `cargo xtask bench fleet` runs the benchmark, which prints one tab-separated line per metric: name, unit
//! and value.
//!
//! `fleet DIR AGENTS TASKS` creates `DIR`, which must not exist, and removes it on exit.
#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "benchmark code")]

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

const CLUSTER_ID: &str = "fleet";
/// Number of tasks per service.
const TASKS_PER_SERVICE: usize = 1_000;
/// Number of nodes created per transaction.
const NODE_BATCH_SIZE: usize = 500;
/// Number of services created per transaction.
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
        _ => Err("usage: fleet DIR AGENTS TASKS"),
    }
}

/// Directory that is removed on drop, even if the benchmark fails.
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
            Err("the leader lost leadership")
        }
    }
}

/// Registers the agents, deploys the tasks and prints the timings.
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
    let (current, peak) = progress::memory_usage_mib();
    print_metric("leader memory including agents", "MiB", current);
    print_metric("peak leader memory including agents", "MiB", peak);
}

/// Runs the leader components until canceled. Returns once the replica is the leader.
async fn start_leader(
    replica: &Replica,
    cancel: &CancellationToken,
) -> watch::Receiver<LeaderState> {
    let (sender, mut state) = watch::channel(LeaderState::Unknown);
    let seed = ClusterSeed {
        root: Root::generate(CLUSTER_ID, SystemTime::now()).unwrap(),
        cluster_id: CLUSTER_ID.to_owned(),
        node_id: replicas::manager_name(1),
        hostname: replicas::manager_name(1),
        availability: swarm_api::NodeAvailability::Drain,
        default_addr_pool: Vec::new(),
        // Every node needs an address in the ingress network.
        subnet_size: 16,
        data_path_port: 0,
    };
    let runner = TermRunner {
        replica: replica.clone(),
        store: replica.store(),
        clock: Clock::system(),
        local_node_id: replicas::manager_name(1),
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

/// Creates the worker nodes as if they had joined the cluster.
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

/// Creates services with `tasks` tasks in total. Several services share each commit to model concurrent clients.
async fn deploy(store: &Store, tasks: usize) {
    let numbers: Vec<usize> = (0..tasks.div_ceil(TASKS_PER_SERVICE)).collect();
    for batch in numbers.chunks(SERVICE_BATCH_SIZE) {
        let replicas = |number: usize| TASKS_PER_SERVICE.min(tasks - number * TASKS_PER_SERVICE);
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

/// Timeout for each benchmark phase.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3600);
