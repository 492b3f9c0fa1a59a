//! A stack with volumes on two workers is updated, snapshotted, rolled back and cloned, while leaders
//! crash, agents and copies fail, and clients give up.
//!
//! The `volume` module checks each write, so production loses none except to a requested rollback.
//! After healing, the clones must expire, and the removal of the snapshots must leave only the current
//! copies of production.

mod operator;

use std::sync::Arc;
use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::{Stack, Volume};
use swarm_raft_store::View;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::operator::{Operator, STACK};
use super::chaos;
use super::managers::{
    WORKER_IDS, add_workers, check_volumes, crash_leaders, supervise, wait_converged,
    wait_on_leader, worker_node,
};
use crate::agent::{Agent, AgentFaults};
use crate::cli::Options;
use crate::history::Recorder;
use crate::membership;
use crate::world::World;

/// Longest time for which the managers keep a copy that no clone has taken over.
const MAX_CLEANUP_TIME: Duration = Duration::from_secs(600);

pub async fn run(world: Arc<World>, options: Options) -> Result<String, String> {
    membership::bootstrap(&world, 3).await?;
    add_workers(&world, WORKER_IDS.into_iter().map(worker_node)).await?;

    let mut tasks = JoinSet::new();
    tasks.spawn(supervise(Arc::clone(&world)));
    for node_id in WORKER_IDS {
        let faults = AgentFaults { crashes: true, ..AgentFaults::default() };
        tasks.spawn(Agent::new(&world, node_id, faults).run(CancellationToken::new()));
    }

    let mut operator = Operator::new(&world);
    let deployed = operator.update().await;
    deployed.map_err(|status| format!("failed to deploy: {}", status.message()))?;
    wait_converged(&world).await?;

    storm(&world, &mut operator, Duration::from_secs(options.storm_secs)).await;
    chaos::heal(&world, &Arc::new(Recorder::default())).await?;

    wait_on_leader(&world, check_idle).await?;
    let removed = operator.remove_all_snapshots().await;
    removed.map_err(|status| format!("failed to remove a snapshot: {}", status.message()))?;
    wait_for_deadlines(&world).await;
    wait_on_leader(&world, |view| world.volumes.lock().check_only_current_copies(view)).await?;
    wait_converged(&world).await?;

    tasks.shutdown().await;
    chaos::wait_converged(&world).await?;
    check_volumes(&world)?;

    let (rolled_back, cloned) = world.volumes.lock().promotion_counts();
    Ok(format!("{rolled_back} volumes rolled back, {cloned} cloned"))
}

async fn storm(world: &Arc<World>, operator: &mut Operator, duration: Duration) {
    let stop = CancellationToken::new();
    let end = async {
        sleep(duration).await;
        world.set_faults_enabled(false);
        stop.cancel();
    };

    world.set_faults_enabled(true);
    let faults = crash_leaders(Arc::clone(world), stop.clone());
    tokio::join!(faults, stop.run_until_cancelled(operator.run()), end);
}

/// Waits for the copies that an interrupted clone has left, which expire only after some minutes.
async fn wait_for_deadlines(world: &World) {
    let end = Instant::now() + MAX_CLEANUP_TIME;
    while Instant::now() < end {
        let view = world.leader().map(|(_, leader)| leader.replica.store().view());
        if view.is_some_and(|view| view.all::<Volume>().all(|volume| volume.retained.is_empty())) {
            return;
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Fails while a clone exists or a volume is busy.
fn check_idle(view: &View) -> Result<(), String> {
    if let Some(clone) = view.all::<Stack>().find(|stack| stack.name() != STACK) {
        return Err(format!("the clone {} has not expired", clone.name()));
    }

    let volumes: Vec<&Volume> = view.all::<Volume>().collect();
    if volumes.len() != operator::SERVICES.len() || volumes.iter().any(|v| v.operation.is_some()) {
        return Err(format!("expected only the idle volumes of production: {volumes:?}"));
    }
    Ok(())
}
