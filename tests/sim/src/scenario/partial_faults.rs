//! Single faults after which a manager still sends or answers heartbeats, but does not work. The
//! group must recover within seconds, and the leader must blame that manager and no other.

use std::sync::Arc;
use std::time::Duration;

use swarm_raft_store::MemberFault;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{chaos, starved};
use crate::client::Client;
use crate::disk_latency::DiskLatency;
use crate::history::Recorder;
use crate::host::node_id;
use crate::membership;
use crate::world::{Settings, World};

/// Maximum time from a fault until another manager leads.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time from a fault until the leader names it, and from its end until it no longer does.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a leader must keep its role.
const OBSERVATION: Duration = Duration::from_secs(8);
/// Share of the packets that a lossy network drops.
const LOSS_RATE: f64 = 0.05;

pub fn settings(seed: u64) -> Settings {
    let host_count = if seed.is_multiple_of(3) { 5 } else { 3 };
    Settings { host_count, disk_latency: DiskLatency::Even, ..Settings::default() }
}

pub async fn run(world: Arc<World>) -> Result<String, String> {
    membership::bootstrap(&world, world.settings.host_count).await?;
    let recorder = Arc::new(Recorder::default());
    let stop = CancellationToken::new();
    let first = tokio::spawn(Client::new(&world, &recorder, 1).run(stop.clone()));
    let second = tokio::spawn(Client::new(&world, &recorder, 2).run(stop.clone()));

    let blocked = block_leader(&world).await?;
    let stalled = stall_leader(&world).await?;
    stall_follower(&world).await?;
    lose_packets(&world).await?;
    revert_follower(&world, &recorder).await?;

    stop.cancel();
    tokio::try_join!(first, second).map_err(|e| format!("client task failed: {e}"))?;
    chaos::heal(&world, &recorder).await?;
    chaos::wait_converged(&world).await?;
    recorder.check()?;
    Ok(format!(
        "handover after {blocked:?} with a closed port, and {stalled:?} with a stalled disk"
    ))
}

async fn block_leader(world: &World) -> Result<Duration, String> {
    let leader = wait_until_healthy(world).await?;
    world.block_inbound(leader);

    let elapsed = wait_for_handover(world, leader).await?;
    expect_fault(world, leader, MemberFault::RejectsConnections).await?;
    expect_stable_leader(world, "the former leader's port was closed").await?;

    world.conditions().heal();
    Ok(elapsed)
}

async fn stall_leader(world: &World) -> Result<Duration, String> {
    let leader = wait_until_healthy(world).await?;
    world.set_disk_stalled(leader, true);

    let elapsed = wait_for_handover(world, leader).await?;
    expect_fault(world, leader, MemberFault::DiskStalled).await?;

    world.set_disk_stalled(leader, false);
    Ok(elapsed)
}

async fn stall_follower(world: &World) -> Result<(), String> {
    let follower = next_host(world, wait_until_healthy(world).await?);
    world.set_disk_stalled(follower, true);

    expect_fault(world, follower, MemberFault::DiskStalled).await?;
    if membership::members(world).iter().all(|state| state.reachable) {
        return Err("diagnosis: a manager whose log does not advance counts as reachable".into());
    }

    world.set_disk_stalled(follower, false);
    Ok(())
}

async fn lose_packets(world: &World) -> Result<(), String> {
    wait_until_healthy(world).await?;
    world.conditions().packet_loss_rate = LOSS_RATE;
    expect_stable_leader(world, "packets were lost").await?;
    world.conditions().heal();
    Ok(())
}

/// Reverts a follower, and then stops so many other followers that writes need the reverted one.
async fn revert_follower(world: &Arc<World>, recorder: &Arc<Recorder>) -> Result<(), String> {
    let leader = wait_until_healthy(world).await?;
    let reverted = next_host(world, leader);
    let mut client = Client::new(world, recorder, 3);

    let image = world.disk_image(reverted);
    client.wait_for_write(DIAGNOSIS_TIMEOUT).await?;
    wait_until_caught_up(world, reverted, leader).await?;
    sleep(Duration::from_secs(2)).await;
    world.revert_disk(reverted, image).await;
    expect_fault(world, reverted, MemberFault::Reverted).await?;

    let others = world.running_hosts().into_iter().filter(|h| ![leader, reverted].contains(h));
    for host in others.take(world.settings.host_count / 2) {
        world.crash(host);
    }
    client.wait_for_write(DIAGNOSIS_TIMEOUT).await.map(|_| ())
}

/// Waits until `follower` has applied the entries that `leader` has now. After a lost message, it
/// gets none until that call times out, and a revert in that time would lose nothing.
async fn wait_until_caught_up(world: &World, follower: usize, leader: usize) -> Result<(), String> {
    let applied_index = |host| Some(world.instance(host)?.replica.metrics().applied_index);
    let target = applied_index(leader);

    let start = Instant::now();
    while applied_index(follower) < target {
        if start.elapsed() > DIAGNOSIS_TIMEOUT {
            return Err(format!("progress: {} does not catch up", node_id(follower)));
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

fn next_host(world: &World, host: usize) -> usize {
    (host + 1) % world.settings.host_count
}

/// Returns the host that leads with a quorum, and the faults that it reports by node ID.
fn diagnosis(world: &World) -> Option<(usize, Vec<(String, MemberFault)>)> {
    let (host, instance) = world.leader()?;
    if !instance.replica.watch_leadership().borrow().is_leader {
        return None;
    }
    let faults = instance.replica.faults().into_iter();
    Some((host, faults.map(|(member, fault)| (member.node_id.to_string(), fault)).collect()))
}

/// Waits until the leader reports exactly `expected`, and returns its host.
async fn wait_for_faults(
    world: &World,
    expected: &[(String, MemberFault)],
) -> Result<usize, String> {
    let start = Instant::now();
    loop {
        match diagnosis(world) {
            Some((leader, faults)) if faults == expected => return Ok(leader),
            other if start.elapsed() > DIAGNOSIS_TIMEOUT => {
                return Err(format!("diagnosis: expected {expected:?}, found {other:?}"));
            }
            _ => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Waits until the previous fault has no effect left, and returns the leader's host.
async fn wait_until_healthy(world: &World) -> Result<usize, String> {
    let leader = wait_for_faults(world, &[]).await?;

    // A follower that is still receiving a snapshot has no fault, but cannot help with the next.
    for host in world.running_hosts() {
        wait_until_caught_up(world, host, leader).await?;
    }

    sleep(world.random_millis(1000..2000)).await;
    wait_for_faults(world, &[]).await
}

async fn expect_fault(world: &World, host: usize, fault: MemberFault) -> Result<(), String> {
    wait_for_faults(world, &[(node_id(host), fault)]).await.map(|_| ())
}

/// Waits until `former` forwards its requests to another leader, and returns the elapsed time.
async fn wait_for_handover(world: &World, former: usize) -> Result<Duration, String> {
    let start = Instant::now();
    let mut leadership = world.instance(former).ok_or("no leader")?.replica.watch_leadership();
    let handover = leadership.wait_for(|state| !state.is_leader && state.leader.is_some());

    if tokio::time::timeout(HANDOVER_TIMEOUT, handover).await.is_err() {
        return Err(format!("progress: {} leads {HANDOVER_TIMEOUT:?} later", node_id(former)));
    }
    Ok(start.elapsed())
}

async fn expect_stable_leader(world: &World, situation: &str) -> Result<(), String> {
    match starved::count_leader_losses(world, OBSERVATION).await {
        0 => Ok(()),
        losses => Err(format!("stable leader: leadership lost {losses} times while {situation}")),
    }
}
