//! Every controller has work while leaders crash or are partitioned, and while calls to external
//! systems fail. After healing, all of that work must be complete.
//!
//! The first storm interrupts the work that [`workload`] creates. In the second, a manager is lost
//! permanently and must be replaced, and a service loses its traffic and must scale to zero.
//! [`outcomes`] has the expected results. Finally, every registered controller must have run a job,
//! so a new controller fails this scenario until it gets work here.

mod outcomes;
mod workload;

use std::sync::Arc;
use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::{Node, NodeRole};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::workload::{AUTOSCALED, MANAGER_COUNT, SetupError};
use super::chaos;
use super::managers::{self, add_workers, supervise, wait_converged, wait_on_leader};
use crate::agent::{Agent, AgentFaults};
use crate::cli::Options;
use crate::host::node_id;
use crate::membership;
use crate::world::{Settings, World};

pub fn settings(seed: u64) -> Settings {
    Settings { manager_controllers: true, ..managers::settings(seed) }
}

pub async fn run(world: Arc<World>, options: Options) -> Result<String, String> {
    let storm_duration = Duration::from_secs(options.storm_secs);
    membership::bootstrap(&world, MANAGER_COUNT).await?;
    // The first manager has created its own node.
    add_workers(&world, (1..world.settings.host_count).map(workload::node)).await?;

    let mut tasks = JoinSet::new();
    tasks.spawn(supervise(Arc::clone(&world)));
    tasks.spawn(join_promoted_spares(Arc::clone(&world)));
    for host in 0..world.settings.host_count {
        let agent = Agent::new(&world, &node_id(host), AgentFaults::default());
        tasks.spawn(agent.run(CancellationToken::new()));
    }
    workload::deploy(&world).await.map_err(setup_failed)?;
    wait_converged(&world).await?;

    let time_to_complete = interrupt_work(&world, storm_duration).await?;
    let time_to_replace = lose_manager_and_traffic(&world, storm_duration).await?;

    world.proxies.lock().called_services.insert(AUTOSCALED);
    wait_on_leader(&world, outcomes::check_woken).await?;
    wait_converged(&world).await?;
    tasks.shutdown().await;
    chaos::wait_converged(&world).await?;

    let controller_count = outcomes::check_all_controllers_ran(&world)?;
    Ok(format!(
        "{controller_count} controllers ran, work completed after {time_to_complete:?}, manager \
         replaced after {time_to_replace:?}"
    ))
}

fn setup_failed(error: SetupError) -> String {
    format!("failed to set up the workload: {error}")
}

/// Runs the first storm. Returns the time from its end until the work is complete.
async fn interrupt_work(world: &Arc<World>, duration: Duration) -> Result<Duration, String> {
    let started = workload::start_work(world).await.map_err(setup_failed)?;

    world.external.lock().loss_rate = 0.2;
    let end = Instant::now() + duration;
    while Instant::now() < end {
        world.external.lock().commit_count += 1;
        sleep(world.random_millis(500..10_000)).await;
        disrupt_leader(world).await;
    }
    world.external.lock().loss_rate = 0.0;

    // A leader repeats a failed upload only after five minutes, but a new one does so immediately.
    if let Some((leader, _)) = world.leader() {
        world.kill(leader);
        world.start(leader).await;
    }

    let (elapsed, ()) =
        wait_on_leader(world, |view| outcomes::check_work(world, view, &started)).await?;
    Ok(elapsed)
}

/// Runs the second storm. Returns the time from its end until the manager has been replaced.
async fn lose_manager_and_traffic(
    world: &Arc<World>,
    duration: Duration,
) -> Result<Duration, String> {
    workload::enable_manager_replacement(world).await.map_err(setup_failed)?;
    let (lost, _) = world.leader().ok_or("no leader")?;
    world.crash(lost);
    world.proxies.lock().called_services.clear();

    // Each leader measures the outage from zero, so shorter terms would never start a replacement.
    let end = Instant::now() + duration;
    while Instant::now() < end {
        sleep(world.random_millis(10_000..20_000)).await;
        disrupt_leader(world).await;
    }

    let (elapsed, ()) =
        wait_on_leader(world, |view| outcomes::check_replaced(world, view, lost)).await?;
    wait_on_leader(world, outcomes::check_sleeping).await?;
    wait_on_leader(world, outcomes::check_rebalanced).await?;
    Ok(elapsed)
}

/// Crashes or isolates the leader temporarily. The chaos faults leave a quorum too rarely for
/// controllers to be interrupted in their work.
async fn disrupt_leader(world: &Arc<World>) {
    let Some((leader, _)) = world.leader() else { return };
    if world.chance(0.5) {
        world.crash(leader);
    } else {
        let mut others = world.running_hosts();
        others.retain(|host| *host != leader);
        world.conditions().partition(&[leader], &others);
        world.trace.record(format!("leader {} isolated", node_id(leader)));
    }

    sleep(world.random_millis(500..6_000)).await;
    world.conditions().heal();
    world.start(leader).await;
}

/// Adds each spare to the Raft group once its role is manager, as its daemon would request.
async fn join_promoted_spares(world: Arc<World>) {
    loop {
        sleep(Duration::from_secs(1)).await;
        let Some((_, leader)) = world.leader() else { continue };

        let view = leader.replica.store().view();
        for host in MANAGER_COUNT..world.settings.host_count {
            if view
                .get::<Node>(Id::new(&node_id(host)))
                .is_some_and(|node| node.role() == NodeRole::Manager)
            {
                membership::add(&world, host).await;
            }
        }
    }
}
