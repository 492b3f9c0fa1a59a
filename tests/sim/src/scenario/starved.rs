//! Managers that get too little processor time: all they do is late. They keep their leader, and replace it when it dies, if
//! not as quickly as managers that keep up.

use std::sync::Arc;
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

/// How long they are starved.
const STARVATION_PERIOD: Duration = Duration::from_secs(60);
/// How often leadership may end meanwhile.
const MAX_LOSSES: u32 = 1;
/// Until a dead leader is replaced by managers that keep up, and by starved ones.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
const STARVED_FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
/// How often all hosts stand still at once, as the machine under them does: the share of their changes of pace.
const STALL_PROBABILITY: f64 = 0.01;

pub fn settings(_seed: u64) -> Settings {
    Settings { hosts: 3, disk_latency: DiskLatency::Even, ..Settings::default() }
}

pub async fn run(world: Arc<World>) -> Result<String, String> {
    membership::bootstrap(&world, 3).await?;
    let recorder = Arc::new(Recorder::default());
    let stop = CancellationToken::new();
    let clients = tokio::spawn(Client::new(&world, &recorder, 1).run(stop.clone()));
    sleep(Duration::from_secs(2)).await;
    let first = measure_failover(&world, FAILOVER_TIMEOUT).await?;
    let stop_starving = CancellationToken::new();
    let starvation = tokio::spawn(starve(Arc::clone(&world), stop_starving.clone()));
    let losses = count_leader_losses(&world, STARVATION_PERIOD).await;
    if losses > MAX_LOSSES {
        return Err(format!("steady leader: starved managers lost it {losses} times"));
    }
    let starved = measure_failover(&world, STARVED_FAILOVER_TIMEOUT).await?;
    stop_starving.cancel();
    starvation.await.map_err(|e| format!("the hunger ended: {e}"))?;
    stop.cancel();
    clients.await.map_err(|e| format!("a client ended: {e}"))?;
    chaos::wait_converged(&world).await?;
    recorder.check()?;
    Ok(format!("lost {losses} times; dead ones replaced after {first:?} and {starved:?}"))
}

/// How often a leader stops counting as one within this time. Nobody dies.
pub async fn count_leader_losses(world: &World, duration: Duration) -> u32 {
    let end = Instant::now() + duration;
    let (mut leader, mut losses) = (None, 0);
    while Instant::now() < end && !world.aborted.is_cancelled() {
        let now = world.running_hosts().into_iter().find(|host| {
            world
                .instance(*host)
                .is_some_and(|instance| instance.replica.leadership().borrow().is_leader)
        });
        losses += u32::from(leader.is_some() && now != leader);
        leader = now;
        sleep(Duration::from_millis(20)).await;
    }
    losses
}

/// Kills the leader; how long it takes until there is another.
async fn measure_failover(world: &Arc<World>, timeout: Duration) -> Result<Duration, String> {
    while world.leader().is_none() {
        sleep(Duration::from_millis(10)).await;
    }
    let (dead, _) = world.leader().ok_or("nobody leads")?;
    world.crash(dead);
    let killed = Instant::now();
    while world.leader().is_none() {
        if killed.elapsed() > timeout {
            return Err(format!("progress: a dead leader was not replaced within {timeout:?}"));
        }
        sleep(Duration::from_millis(10)).await;
    }
    let elapsed = killed.elapsed();
    world.start(dead).await;
    Ok(elapsed)
}

/// Has every host late by ever different times, until they are fed.
async fn starve(world: Arc<World>, stop_starving: CancellationToken) {
    while !stop_starving.is_cancelled() {
        let stall = world.chance(STALL_PROBABILITY).then(|| world.millis(1500..3000));
        for host in 0..world.settings.hosts {
            world.set_cpu_delay(host, stall.unwrap_or_else(|| random_delay(&world)));
        }
        stop_starving.run_until_cancelled(sleep(world.millis(50..400))).await;
    }
    (0..world.settings.hosts).for_each(|host| world.set_cpu_delay(host, Duration::ZERO));
}

/// Mostly a little, at times much.
fn random_delay(world: &World) -> Duration {
    match world.with_rng(|rng| rng.random_range(0..20)) {
        0 => world.millis(400..900),
        1..5 => world.millis(150..400),
        _ => world.millis(0..150),
    }
}
