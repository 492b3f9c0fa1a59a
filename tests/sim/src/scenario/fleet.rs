//! One manager, an operator with a constrained workload, and hundreds of agents that crash,
//! disconnect and send late or duplicate reports. The task invariants must hold throughout.
//! Capacity is sufficient, so every service must match its spec after healing.

use std::sync::Arc;
use std::time::Duration;

use swarm_api::{Node, Resources};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::managers::{add_workers, supervise, wait_converged, worker_node};
use crate::agent::{Agent, AgentFaults};
use crate::cli::Options;
use crate::membership;
use crate::operator::{self, Workload};
use crate::world::{Settings, World};

/// Range for the number of workers, selected by the seed.
const AGENT_COUNT_RANGE: std::ops::Range<u64> = 60..200;
const ZONE_COUNT: u64 = 3;

pub fn settings(seed: u64) -> Settings {
    let max_clock_skew = Duration::from_secs(1);
    Settings {
        host_count: 1,
        full_managers: true,
        max_clock_skew,
        snapshot_every: 500 + seed % 500,
        ..Settings::default()
    }
}

pub async fn run(world: Arc<World>, options: Options) -> Result<String, String> {
    membership::bootstrap(&world, 1).await?;
    let agent_count = AGENT_COUNT_RANGE.start
        + options.seed * 37 % (AGENT_COUNT_RANGE.end - AGENT_COUNT_RANGE.start);
    add_workers(&world, (0..agent_count).map(worker)).await?;

    let stop_agents = CancellationToken::new();
    let workers = TaskTracker::new();
    for number in 0..agent_count {
        let faults = AgentFaults {
            crashes: number.is_multiple_of(2),
            repeats_reports: number.is_multiple_of(3),
            skipped_ticks: if number.is_multiple_of(5) { 8 } else { 0 },
        };
        workers.spawn(Agent::new(&world, &worker_id(number), faults).run(stop_agents.clone()));
    }

    let stop = CancellationToken::new();
    let operator =
        tokio::spawn(operator::run(Arc::clone(&world), Workload::Constrained, stop.clone()));
    let supervisor = tokio::spawn(supervise(Arc::clone(&world)));
    let checker = tokio::spawn(check_commits(Arc::clone(&world)));

    world.set_faults_enabled(true);
    let fault_duration = Duration::from_secs(options.storm_secs);
    let _ = tokio::time::timeout(fault_duration, crash_repeatedly(&world)).await;
    world.start(0).await;
    world.set_faults_enabled(false);

    stop.cancel();
    operator.await.map_err(|e| format!("operator task failed: {e}"))?;
    let (time_to_converge, tasks) = wait_converged(&world).await?;
    supervisor.abort();
    checker.abort();
    stop_agents.cancel();
    workers.close();
    workers.wait().await;
    Ok(format!("{tasks} tasks running on {agent_count} nodes after {time_to_converge:?}"))
}

fn worker_id(number: u64) -> String {
    format!("w{number:03}")
}

/// Returns a worker with ample resources. Every second worker has an SSD.
fn worker(number: u64) -> Node {
    let mut node = worker_node(&worker_id(number));
    let spec = node.spec.get_or_insert_default();
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    labels.insert("zone".to_owned(), (number % ZONE_COUNT).to_string());
    let disk = if number.is_multiple_of(2) { "ssd" } else { "hdd" };
    labels.insert("disk".to_owned(), disk.to_owned());

    let resources =
        Resources { memory_bytes: 1 << 30, nano_cpus: 4_000_000_000, ..Default::default() };
    node.description.get_or_insert_default().resources = Some(resources);
    node
}

/// Crashes and restarts the manager at random intervals.
async fn crash_repeatedly(world: &Arc<World>) {
    loop {
        sleep(world.random_millis(1_500..8_000)).await;
        world.crash(0);
        sleep(world.random_millis(50..3_000)).await;
        world.start(0).await;
    }
}

/// Checks the invariants after every commit.
async fn check_commits(world: Arc<World>) {
    loop {
        let Some(instance) = world.instance(0) else {
            sleep(Duration::from_millis(20)).await;
            continue;
        };

        let mut commits = instance.replica.store().subscribe();
        while let Some(commit) = instance.terminated.run_until_cancelled(commits.next()).await {
            if commit.is_err() {
                commits.resync();
            }
            world.observe(0);
        }
    }
}
