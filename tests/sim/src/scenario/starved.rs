//! CPU-starved managers, with all work delayed. They must keep their leader and replace it after a
//! crash, although more slowly than healthy managers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rand::RngExt;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::disk_latency::DiskLatency;
use crate::history::Recorder;
use crate::membership;
use crate::scenario::chaos;
use crate::world::{Settings, World};

/// Duration of the starvation.
const STARVATION_PERIOD: Duration = Duration::from_secs(60);
/// Number of leadership losses during starvation that need no stall to explain them.
const TOLERATED_LEADER_LOSSES: u32 = 1;
/// Maximum failover time for healthy managers.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum failover time for starved managers.
const STARVED_FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
/// Probability per delay change that all hosts stall simultaneously, as when their shared machine
/// pauses.
const STALL_PROBABILITY: f64 = 0.01;

pub fn settings(_seed: u64) -> Settings {
    Settings { host_count: 3, disk_latency: DiskLatency::Even, ..Settings::default() }
}

pub async fn run(world: Arc<World>) -> Result<String, String> {
    membership::bootstrap(&world, 3).await?;
    let recorder = Arc::new(Recorder::default());
    let stop = CancellationToken::new();
    let clients = tokio::spawn(Client::new(&world, &recorder, 1).run(stop.clone()));

    sleep(Duration::from_secs(2)).await;
    let healthy_failover = measure_failover(&world, FAILOVER_TIMEOUT).await?;

    let stop_starving = CancellationToken::new();
    let stall_count = Arc::new(AtomicU32::new(0));
    let starvation =
        tokio::spawn(starve(Arc::clone(&world), Arc::clone(&stall_count), stop_starving.clone()));
    let losses = count_leader_losses(&world, STARVATION_PERIOD).await;

    // A stall can silence the leader for longer than `FAILOVER_TIMEOUT`, just like a crash.
    let stalls = stall_count.load(Ordering::Relaxed);
    if losses > stalls.max(TOLERATED_LEADER_LOSSES) {
        return Err(format!(
            "stable leader: leadership was lost {losses} times in {stalls} stalls"
        ));
    }

    let starved_failover = measure_failover(&world, STARVED_FAILOVER_TIMEOUT).await?;
    stop_starving.cancel();
    starvation.await.map_err(|e| format!("starvation task failed: {e}"))?;

    stop.cancel();
    clients.await.map_err(|e| format!("client task failed: {e}"))?;
    chaos::wait_converged(&world).await?;
    recorder.check()?;
    Ok(format!(
        "leadership lost {losses} times; failovers took {healthy_failover:?} and \
         {starved_failover:?}"
    ))
}

/// Counts leadership losses during `duration`, without crashing any host.
pub async fn count_leader_losses(world: &World, duration: Duration) -> u32 {
    let end = Instant::now() + duration;
    let mut leader = None;
    let mut losses = 0;

    while Instant::now() < end && !world.aborted.is_cancelled() {
        let current = world.running_hosts().into_iter().find(|host| {
            world
                .instance(*host)
                .is_some_and(|instance| instance.replica.watch_leadership().borrow().is_leader)
        });
        if leader.is_some() && current != leader {
            losses += 1;
        }
        leader = current;
        sleep(Duration::from_millis(20)).await;
    }
    losses
}

/// Crashes the leader and returns the time until a new leader is elected.
async fn measure_failover(world: &Arc<World>, timeout: Duration) -> Result<Duration, String> {
    while world.leader().is_none() {
        sleep(Duration::from_millis(10)).await;
    }

    let (old_leader, _) = world.leader().ok_or("no leader")?;
    world.crash(old_leader);
    let crashed_at = Instant::now();

    while world.leader().is_none() {
        if crashed_at.elapsed() > timeout {
            return Err(format!("progress: no new leader was elected within {timeout:?}"));
        }
        sleep(Duration::from_millis(10)).await;
    }

    let elapsed = crashed_at.elapsed();
    world.start(old_leader).await;
    Ok(elapsed)
}

/// Applies changing random delays to every host until `stop_starving` is cancelled.
async fn starve(world: Arc<World>, stall_count: Arc<AtomicU32>, stop_starving: CancellationToken) {
    while !stop_starving.is_cancelled() {
        let stall = world.chance(STALL_PROBABILITY).then(|| world.random_millis(1500..3000));
        stall_count.fetch_add(u32::from(stall.is_some()), Ordering::Relaxed);

        for host in 0..world.settings.host_count {
            world.set_cpu_delay(host, stall.unwrap_or_else(|| random_delay(&world)));
        }
        stop_starving.run_until_cancelled(sleep(world.random_millis(50..400))).await;
    }

    for host in 0..world.settings.host_count {
        world.set_cpu_delay(host, Duration::ZERO);
    }
}

/// Returns a delay that is usually short and occasionally long.
fn random_delay(world: &World) -> Duration {
    match world.with_rng(|rng| rng.random_range(0..20)) {
        0 => world.random_millis(400..900),
        1..5 => world.random_millis(150..400),
        _ => world.random_millis(0..150),
    }
}
