//! The leader's process exits while a client writes. The followers observe the exit and must
//! replace the leader long before an election timeout, but a minority that wrongly reports an exit
//! must not start an election.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::disk_latency::DiskLatency;
use crate::history::Recorder;
use crate::membership;
use crate::scenario::chaos;
use crate::world::{Settings, World};

/// Number of exits, and of false reports.
const ROUNDS: usize = 6;
/// Maximum time from an exit until another manager commits entries.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(300);
/// Time in which a restarted manager catches up, or the effects of a false report end.
const SETTLE_TIME: Duration = Duration::from_secs(2);

pub fn settings(seed: u64) -> Settings {
    let host_count = if seed.is_multiple_of(2) { 5 } else { 3 };
    Settings { host_count, disk_latency: DiskLatency::Even, ..Settings::default() }
}

pub async fn run(world: Arc<World>) -> Result<String, String> {
    membership::bootstrap(&world, world.settings.host_count).await?;

    let recorder = Arc::new(Recorder::default());
    let stop = CancellationToken::new();
    let client = tokio::spawn(Client::new(&world, &recorder, 1).run(stop.clone()));

    let mut slowest = Duration::ZERO;
    for _ in 0..ROUNDS {
        sleep(SETTLE_TIME + world.random_millis(0..250)).await;
        report_falsely(&world).await?;
        slowest = slowest.max(kill_leader(&world).await?);
    }

    stop.cancel();
    client.await.map_err(|e| format!("client task failed: {e}"))?;
    chaos::wait_converged(&world).await?;
    recorder.check()?;
    Ok(format!("{ROUNDS} exits, longest failover {slowest:?}"))
}

/// Makes the largest possible minority believe that the leader has exited. No member may change its
/// term.
async fn report_falsely(world: &Arc<World>) -> Result<(), String> {
    let terms_before = current_terms(world);
    let (leader, _) = world.leader().ok_or("no leader")?;
    let followers = (0..world.settings.host_count).filter(|host| *host != leader);
    for follower in followers.take(world.settings.host_count / 2) {
        world.report_exit(follower, leader);
    }

    sleep(SETTLE_TIME).await;
    if current_terms(world) != terms_before {
        return Err("stable leader: a minority's report of an exit started an election".into());
    }
    Ok(())
}

/// Returns the term of each host, or `None` for a host that is not running.
fn current_terms(world: &World) -> Vec<Option<u64>> {
    (0..world.settings.host_count)
        .map(|host| Some(world.instance(host)?.replica.status()?.current_term))
        .collect()
}

/// Kills the leader, and returns the time until another manager has committed an entry.
async fn kill_leader(world: &Arc<World>) -> Result<Duration, String> {
    let (leader, _) = world.leader().ok_or("no leader")?;
    world.kill(leader);
    let killed_at = Instant::now();

    while !world.leader().is_some_and(|(_, new)| new.replica.watch_leadership().borrow().is_leader)
    {
        if killed_at.elapsed() > FAILOVER_TIMEOUT {
            return Err(format!("progress: no new leader within {FAILOVER_TIMEOUT:?} of an exit"));
        }
        sleep(Duration::from_millis(1)).await;
    }

    let elapsed = killed_at.elapsed();
    world.start(leader).await;
    Ok(elapsed)
}
