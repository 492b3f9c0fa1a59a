//! Full managers: every host runs the leader services, agents register with the current leader, and
//! an operator uses the API. Every service must match its spec after healing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::service_spec::Mode;
use swarm_api::{
    Annotations, EngineDescription, Node, NodeDescription, NodeRole, NodeSpec, NodeStatus, Service,
    Task, TaskState, Volume,
};
use swarm_controller::Statuses;
use swarm_raft_store::{StoreError, View};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::chaos;
use crate::agent::{Agent, AgentFaults};
use crate::cli::Options;
use crate::history::Recorder;
use crate::operator::Workload;
use crate::world::{Settings, World};
use crate::{fault, membership, operator};

pub const WORKER_IDS: [&str; 3] = ["w1", "w2", "w3"];
/// Maximum time for all services to converge. Allows for disconnected nodes to return, and for the
/// five-second restart delay and update monitor period.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(150);
/// Time after which a leader repeats a failed upload of a snapshot.
const UPLOAD_RETRY_DELAY: Duration = Duration::from_secs(300);

pub fn settings(seed: u64) -> Settings {
    // Synchronized clocks differ by at most a second.
    let max_clock_skew = Duration::from_secs(1);
    Settings { full_managers: true, max_clock_skew, ..chaos::settings(seed) }
}

pub async fn run(
    world: Arc<World>,
    options: Options,
    workload: Workload,
) -> Result<String, String> {
    membership::bootstrap(&world, 3).await?;
    add_workers(&world, WORKER_IDS.into_iter().map(worker_node)).await?;

    let stop = CancellationToken::new();
    let stop_faults = CancellationToken::new();
    let workers = TaskTracker::new();
    let stop_agents = CancellationToken::new();
    for node_id in WORKER_IDS {
        workers.spawn(Agent::new(&world, node_id, AgentFaults::default()).run(stop_agents.clone()));
    }

    let operator = tokio::spawn(operator::run(Arc::clone(&world), workload, stop.clone()));
    let supervisor = tokio::spawn(supervise(Arc::clone(&world)));
    let faults = match workload {
        Workload::Stateful => tokio::spawn(crash_leaders(Arc::clone(&world), stop_faults.clone())),
        _ => tokio::spawn(fault::run(Arc::clone(&world), stop_faults.clone())),
    };

    world.set_faults_enabled(true);
    sleep(Duration::from_secs(options.storm_secs)).await;
    world.set_faults_enabled(false);
    stop_faults.cancel();
    faults.await.map_err(|e| format!("fault injector failed: {e}"))?;

    let time_to_progress = chaos::heal(&world, &Arc::new(Recorder::default())).await?;
    stop.cancel();
    operator.await.map_err(|e| format!("operator task failed: {e}"))?;
    let (time_to_converge, tasks) = wait_converged(&world).await?;

    supervisor.abort();
    stop_agents.cancel();
    workers.close();
    workers.wait().await;

    chaos::wait_converged(&world).await?;
    let moved = check_volumes(&world)?;
    Ok(format!(
        "progress after {time_to_progress:?}, {tasks} tasks running after {time_to_converge:?}, \
         {moved} volumes moved"
    ))
}

/// Crashes and restarts the leader at random intervals. The chaos faults leave a quorum too rarely
/// for moves to complete.
pub async fn crash_leaders(world: Arc<World>, stop: CancellationToken) {
    while stop.run_until_cancelled(sleep(world.random_millis(2_000..20_000))).await.is_some() {
        let Some((host, _)) = world.leader() else { continue };
        world.crash(host);
        sleep(world.random_millis(50..3_000)).await;
        world.start(host).await;
    }
}

/// Checks that the current copy of each volume has all writes. Returns the number of volumes that
/// have moved.
pub fn check_volumes(world: &World) -> Result<usize, String> {
    let (_, instance) = world.leader().ok_or("no leader")?;
    let view = instance.replica.store().view();
    view.all::<Volume>().try_for_each(|volume| world.volumes.lock().check_current_copy(volume))?;
    Ok(view.all::<Volume>().filter(|volume| volume.generation > 1).count())
}

/// Creates the worker nodes in the store, as if they had joined with a token.
pub async fn add_workers(
    world: &Arc<World>,
    nodes: impl IntoIterator<Item = Node>,
) -> Result<(), String> {
    while world.leader().is_none_or(|(_, instance)| !instance.leader_state.borrow().is_known()) {
        sleep(Duration::from_millis(50)).await;
    }

    let (host, instance) = world.leader().ok_or("no leader")?;
    let nodes: Vec<Node> = nodes.into_iter().collect();
    let store = instance.replica.store();
    let joined = store
        .transact(world.now(host), |tx| nodes.iter().try_for_each(|node| tx.create(node.clone())));
    joined.await.map_err(|e: StoreError| e.to_string())
}

/// Returns a worker node with a minimal description.
pub fn worker_node(id: &str) -> Node {
    let spec = NodeSpec {
        annotations: Some(Annotations::default()),
        desired_role: NodeRole::Worker.into(),
        ..NodeSpec::default()
    };
    let version = swarm_api::cluster::version::binary().to_owned();
    let engine = Some(EngineDescription { version, ..EngineDescription::default() });
    let description =
        NodeDescription { hostname: id.to_owned(), engine, ..NodeDescription::default() };
    Node {
        id: id.to_owned(),
        spec: Some(spec),
        role: NodeRole::Worker.into(),
        description: Some(description),
        status: Some(NodeStatus::default()),
        ..Node::default()
    }
}

/// Restarts failed managers, like the host's service manager.
pub async fn supervise(world: Arc<World>) {
    loop {
        let host = world.next_failed_host().await;
        world.stop(host).await;
        sleep(world.random_millis(500..2000)).await;
        world.start(host).await;
    }
}

/// Waits until every service matches its spec. Returns the elapsed time and the number of running
/// tasks.
pub async fn wait_converged(world: &Arc<World>) -> Result<(Duration, usize), String> {
    wait_on_leader(world, check_services).await
}

/// Waits until the leader's store passes `check` and none of its controllers is failing. Returns
/// the elapsed time and the result of the check.
pub async fn wait_on_leader<T>(
    world: &World,
    check: impl Fn(&View) -> Result<T, String>,
) -> Result<(Duration, T), String> {
    let start = Instant::now();
    loop {
        match check_on_leader(world, &check).await {
            Ok(value) => return Ok((start.elapsed(), value)),
            Err(reason) if start.elapsed() > time_limit(world) => {
                return Err(format!("progress: {:.0?} after healing: {reason}", start.elapsed()));
            }
            Err(_) => sleep(Duration::from_millis(500)).await,
        }
    }
}

/// Returns the time within which the cluster must converge. An upload that a fault has failed is
/// deliberately repeated later than any other job.
fn time_limit(world: &World) -> Duration {
    let Some((_, leader)) = world.leader() else { return CONVERGE_TIMEOUT };
    let statuses = leader.controller_statuses.list();
    let uploads = statuses.iter().find(|status| status.name == "snapshot-uploads");

    if uploads.is_some_and(|status| !status.failing.is_empty()) {
        return CONVERGE_TIMEOUT + UPLOAD_RETRY_DELAY;
    }
    CONVERGE_TIMEOUT
}

async fn check_on_leader<T>(
    world: &World,
    check: impl Fn(&View) -> Result<T, String>,
) -> Result<T, String> {
    let (_, instance) = world.leader().ok_or("no leader")?;
    instance.replica.read_barrier().await.map_err(|error| error.to_string())?;

    check_controllers(&instance.controller_statuses)?;
    check(&instance.replica.store().view())
}

fn check_controllers(statuses: &Statuses) -> Result<(), String> {
    let statuses = statuses.list();
    if statuses.is_empty() {
        return Err("the leader runs no controllers".to_owned());
    }

    for status in statuses {
        if let Some(failure) = status.failing.first() {
            return Err(format!("controller {} is failing: {}", status.name, failure.cause));
        }
    }
    Ok(())
}

fn replicas(service: &Service) -> u64 {
    match service.spec.as_ref().and_then(|spec| spec.mode.as_ref()) {
        Some(Mode::Replicated(mode)) => mode.replicas,
        _ => 0,
    }
}

fn check_services(view: &View) -> Result<usize, String> {
    let mut count = 0;
    for service in view.all::<Service>() {
        let expected = replicas(service);
        let tasks: Vec<&Task> = view
            .tasks_by_service(service.id())
            .filter(|task| task.desired_state() == TaskState::Running)
            .collect();
        let running = tasks.iter().filter(|task| task.state() == TaskState::Running).count();
        let slots: BTreeSet<u64> = tasks.iter().map(|task| task.slot).collect();

        let is_converged = tasks.len() as u64 == expected && running == tasks.len();
        if !is_converged || slots.len() != tasks.len() {
            return Err(format!(
                "{} expects {expected} tasks: {} desired, {running} running, in slots {slots:?}",
                service.id,
                tasks.len()
            ));
        }
        count += running;
    }

    for task in view.all::<Task>() {
        if view.get::<Service>(task.service_id()).is_none() && task.state() <= TaskState::Running {
            return Err(format!("task {} of a removed service is still running", task.id));
        }
    }
    Ok(count)
}
