//! Fault injection. The seed determines the sequence of faults.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::host::node_id;
use crate::membership;
use crate::world::World;

/// Time in which a reverted manager catches up, even if it was the leader.
const RESYNC_TIME: Duration = Duration::from_secs(5);

/// Injects random faults until `stop` is cancelled.
pub async fn run(world: Arc<World>, stop: CancellationToken) {
    let tasks = TaskTracker::new();
    let membership_lock = Arc::new(tokio::sync::Mutex::new(()));

    while !stop.is_cancelled() {
        let delay = world.random_millis(200..2500);
        stop.run_until_cancelled(tokio::time::sleep(delay)).await;

        let host = world.with_rng(|rng| rng.random_range(0..world.settings.host_count));
        match world.with_rng(|rng| rng.random_range(0..100)) {
            0..22 => {
                let world = Arc::clone(&world);
                tasks.spawn(async move { crash_and_restart(&world, host, downtime(&world)).await });
            }
            22..26 => crash_all(&world).await,
            26..30 => {
                world.stop(host).await;
                world.start(host).await;
            }
            30..34 => report_false_exit(&world),
            34..52 => partition(&world),
            52..56 => world.block_inbound(leader_or(&world, host)),
            56..60 => {
                let Ok(_guard) = membership_lock.try_lock() else { continue };
                revert_disk(&world, host).await;
            }
            60..66 => degrade_network(&world),
            66..70 => {
                let host = leader_or(&world, host);
                tasks.spawn(step_clock(Arc::clone(&world), host));
            }
            70..82 => {
                world.trace.record("network healed");
                world.conditions().heal();
            }
            82..86 => transfer_leadership(&world).await,
            86..90 => {
                let world = Arc::clone(&world);
                tasks.spawn(async move { fill_disk(&world, host).await });
            }
            _ => {
                let world = Arc::clone(&world);
                let membership_lock = Arc::clone(&membership_lock);
                tasks.spawn(async move {
                    // Allow only one membership change at a time.
                    let Ok(_guard) = membership_lock.try_lock() else { return };
                    change_membership(&world, host).await;
                });
            }
        }
    }
}

/// Returns the leader in half of the cases, and otherwise `host`.
fn leader_or(world: &World, host: usize) -> usize {
    match world.leader() {
        Some((leader, _)) if world.chance(0.5) => leader,
        _ => host,
    }
}

/// Reverts a host to the disk that it had a few seconds and possibly one election earlier.
///
/// No other fault may overlap with it. Only the peers know what the host has forgotten, so a revert
/// is safe only if it can reach them.
async fn revert_disk(world: &Arc<World>, host: usize) {
    world.trace.record("network healed");
    world.conditions().heal();
    for host in 0..world.settings.host_count {
        world.limit_disk_space(host, None);
    }

    let host = leader_or(world, host);
    let image = world.disk_image(host);
    if world.chance(0.5) {
        transfer_leadership(world).await;
    }
    tokio::time::sleep(world.random_millis(1000..3000)).await;

    if membership::is_intact(world) {
        world.revert_disk(host, image).await;
        tokio::time::sleep(RESYNC_TIME).await;
    }
}

fn downtime(world: &World) -> Duration {
    world.random_millis(50..6000)
}

async fn crash_and_restart(world: &Arc<World>, host: usize, duration: Duration) {
    if world.chance(0.5) {
        world.kill(host);
    } else {
        world.crash(host);
    }
    tokio::time::sleep(duration).await;
    world.start(host).await;
}

/// Makes any number of hosts believe that the running leader has exited. This may cause an
/// election, but must be safe.
fn report_false_exit(world: &Arc<World>) {
    let Some((leader, _)) = world.leader() else { return };
    for observer in world.running_hosts().into_iter().filter(|_| world.chance(0.7)) {
        world.report_exit(observer, leader);
    }
}

/// Sets a host's clock ahead or back by an hour, and corrects it after a random delay.
async fn step_clock(world: Arc<World>, host: usize) {
    let seconds = if world.chance(0.5) { 3600 } else { -3600 };
    world.step_clock(host, seconds);
    tokio::time::sleep(downtime(&world)).await;
    world.step_clock(host, -seconds);
}

/// Fills a host's disk, and frees the space after a random delay.
async fn fill_disk(world: &World, host: usize) {
    let available = world.with_rng(|rng| rng.random_range(0..100_000));
    world.limit_disk_space(host, Some(available));
    tokio::time::sleep(downtime(world)).await;
    world.limit_disk_space(host, None);
}

async fn crash_all(world: &Arc<World>) {
    let running = world.running_hosts();
    for host in &running {
        world.crash(*host);
    }

    tokio::time::sleep(downtime(world)).await;
    for host in running {
        world.start(host).await;
    }
}

/// Creates a random partition: symmetric between two groups, or on individual one-way links.
fn partition(world: &World) {
    let mut hosts: Vec<usize> = (0..world.settings.host_count).collect();
    world.with_rng(|rng| hosts.shuffle(rng));

    let message = match world.with_rng(|rng| rng.random_range(0..4)) {
        0 => {
            let index = world.with_rng(|rng| rng.random_range(1..hosts.len()));
            let (one, other) = hosts.split_at(index);
            world.conditions().partition(one, other);
            format!("{} partitioned from {}", join_node_ids(one), join_node_ids(other))
        }
        1 => {
            let leader = world.leader().map_or(hosts[0], |(host, _)| host);
            let followers: Vec<usize> = hosts.into_iter().filter(|h| *h != leader).collect();
            world.conditions().partition(&[leader], &followers);
            format!("leader {} isolated", node_id(leader))
        }
        2 => {
            let from = world.leader().map_or(hosts[0], |(host, _)| host);
            let mut conditions = world.conditions();
            for to in hosts.iter().filter(|to| **to != from).take(hosts.len() / 2) {
                conditions.cut_links.insert((from, *to));
            }
            format!("{} cannot reach half of its peers", node_id(from))
        }
        _ => {
            let mut conditions = world.conditions();
            conditions.cut_links.insert((hosts[0], hosts[1]));
            conditions.cut_links.insert((hosts[2], hosts[0]));
            format!("one-way partitions around {}", node_id(hosts[0]))
        }
    };
    world.trace.record(message);
}

fn join_node_ids(hosts: &[usize]) -> String {
    hosts.iter().map(|host| node_id(*host)).collect::<Vec<_>>().join(", ")
}

fn degrade_network(world: &World) {
    let loss = world.with_rng(|rng| rng.random_range(0.0..0.15));
    let duplication = world.with_rng(|rng| rng.random_range(0.0..0.15));
    let spike = world.with_rng(|rng| rng.random_range(0.0..0.15));
    let max_latency = world.with_rng(|rng| rng.random_range(4..60));
    world.trace.record(format!(
        "network degraded: loss {loss:.3}, duplication {duplication:.3}, spikes {spike:.3}, \
         latency {max_latency} ms"
    ));

    let mut conditions = world.conditions();
    conditions.loss_rate = loss;
    conditions.duplication_rate = duplication;
    conditions.spike_rate = spike;
    conditions.latency_ms = (1, max_latency);
}

async fn transfer_leadership(world: &Arc<World>) {
    let Some((host, instance)) = world.leader() else { return };
    world.trace.record(format!("{} transfers leadership", node_id(host)));
    let transfer = instance.terminated.run_until_cancelled(instance.replica.transfer_leadership());
    // If no successor is available, the manager remains leader.
    let _ = tokio::time::timeout(Duration::from_secs(3), transfer).await;
}

async fn change_membership(world: &Arc<World>, host: usize) {
    match world.with_rng(|rng| rng.random_range(0..10)) {
        0..5 => membership::add(world, host).await,
        5..8 if membership::is_intact(world) => membership::remove(world, host).await,
        _ => membership::lose_disk(world, host).await,
    }
}
