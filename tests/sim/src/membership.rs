//! Membership changes: adding and removing managers, and rejoining with an empty disk.

use std::sync::Arc;

use rand::RngExt;
use swarm_api::id::Id;
use swarm_raft_store::MemberState;

use crate::host::{index_from_node_id, node_id};
use crate::world::World;

/// Starts all hosts and bootstraps a Raft group on the first `size` of them.
pub async fn bootstrap(world: &Arc<World>, size: usize) -> Result<(), String> {
    for host in 0..world.settings.host_count {
        world.start(host).await;
    }

    let first = world.instance(0).ok_or("first manager is not running")?;
    first.replica.bootstrap(random_raft_id(world)).await.map_err(|e| e.to_string())?;

    for host in 1..size {
        let instance = world.instance(host).ok_or("manager is not running")?;
        instance.replica.prepare_join(random_raft_id(world)).await.map_err(|e| e.to_string())?;
        let member = world.member(host, &instance.replica).ok_or("manager has no Raft ID")?;

        let mut attempts = 0;
        // The leader rejects the request if its disk stalls for longer than its lease, so retry.
        while let Err(error) = first.replica.add_member(member.clone()).await {
            attempts += 1;
            if attempts == MAX_JOIN_ATTEMPTS {
                return Err(format!("failed to add {}: {error}", node_id(host)));
            }
            tokio::time::sleep(JOIN_RETRY_DELAY).await;
        }
    }
    Ok(())
}

/// Maximum number of attempts to add a manager. Slow disks are the only fault during bootstrap.
const MAX_JOIN_ATTEMPTS: usize = 10;
const JOIN_RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(500);

fn random_raft_id(world: &World) -> u64 {
    world.with_rng(|rng| rng.random_range(1..=u64::MAX))
}

/// Returns the members according to the leader.
pub fn members(world: &World) -> Vec<MemberState> {
    world.leader().map(|(_, instance)| instance.replica.members()).unwrap_or_default()
}

fn is_voting_member(world: &World, host: usize) -> bool {
    let raft_id = world.instance(host).and_then(|instance| instance.replica.raft_id());
    members(world).iter().any(|state| state.is_voter && Some(state.member.raft_id) == raft_id)
}

/// Adds a host to the group, as a new member or with a new Raft ID.
pub async fn add(world: &Arc<World>, host: usize) {
    let Some(instance) = world.instance(host) else { return };
    if is_voting_member(world, host) {
        return;
    }

    if instance.replica.raft_id().is_none() {
        let prepared = instance.replica.prepare_join(random_raft_id(world));
        if !matches!(instance.terminated.run_until_cancelled(prepared).await, Some(Ok(()))) {
            return;
        }
    }

    let Some(member) = world.member(host, &instance.replica) else { return };
    let Some((leader, leader_instance)) = world.leader() else { return };
    world.trace.record(format!("{} adds {}", node_id(leader), node_id(host)));
    let result = leader_instance
        .terminated
        .run_until_cancelled(leader_instance.replica.add_member(member))
        .await;
    let message = match result {
        Some(Ok(())) => "added".to_owned(),
        Some(Err(error)) => error.to_string(),
        None => "leader terminated".to_owned(),
    };
    world.trace.record(format!("{}: {message}", node_id(host)));
}

/// Removes a member and wipes its disk, like a node that left the cluster.
pub async fn remove(world: &Arc<World>, host: usize) {
    let Some((leader, leader_instance)) = world.leader() else { return };
    if leader == host || members(world).iter().filter(|m| m.is_voter).count() < 3 {
        return;
    }

    let name = node_id(host);
    world.trace.record(format!("{} removes {name}", node_id(leader)));
    let removal = leader_instance.replica.remove_member(Id::new(&name));
    let message = match leader_instance.terminated.run_until_cancelled(removal).await {
        Some(Ok(())) => {
            world.wipe_disk(host);
            world.start(host).await;
            "removed".to_owned()
        }
        Some(Err(error)) => error.to_string(),
        None => "leader terminated".to_owned(),
    };
    world.trace.record(format!("{name}: {message}"));
}

/// Returns whether the group has at least three members, and all of them are running voters that
/// still have their Raft state. Only then is it safe to lose a disk.
pub fn is_intact(world: &World) -> bool {
    let members = members(world);
    let all_intact = members.iter().all(|state| state.is_voter && is_running(world, state));
    members.len() >= 3 && all_intact
}

/// Returns whether the member's host runs a manager that still has the member's Raft ID.
fn is_running(world: &World, state: &MemberState) -> bool {
    let host = index_from_node_id(&state.member.node_id);
    let Some(instance) = host.and_then(|host| world.instance(host)) else { return false };
    instance.replica.raft_id() == Some(state.member.raft_id)
}

/// Wipes a member's disk and rejoins it with a new Raft ID.
pub async fn lose_disk(world: &Arc<World>, host: usize) {
    if !is_intact(world) || !is_voting_member(world, host) {
        return;
    }

    world.wipe_disk(host);
    tokio::time::sleep(world.random_millis(100..3000)).await;
    world.start(host).await;

    while !is_voting_member(world, host) && !world.aborted.is_cancelled() {
        add(world, host).await;
        tokio::time::sleep(world.random_millis(500..2000)).await;
    }
}
