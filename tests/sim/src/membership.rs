//! Changes of the group: managers are let in and removed, and some come back with an empty disk.

use std::sync::Arc;

use rand::RngExt;
use swarm_raft_store::MemberState;

use crate::host::{index_from_node_id, node_id};
use crate::world::World;

/// Starts the group on the first `size` hosts; the rest run, but are in no group.
pub async fn bootstrap(world: &Arc<World>, size: usize) -> Result<(), String> {
    for host in 0..world.settings.hosts {
        world.start(host).await;
    }
    let first = world.instance(0).ok_or("the first manager does not run")?;
    first.replica.bootstrap(random_raft_id(world)).await.map_err(|e| e.to_string())?;
    for host in 1..size {
        let instance = world.instance(host).ok_or("a manager does not run")?;
        instance.replica.prepare(random_raft_id(world)).await.map_err(|e| e.to_string())?;
        let member = world.member(host, &instance.replica).ok_or("it has no raft id")?;
        let mut attempts = 0;
        // A disk that hangs for longer than the leader's lease makes it refuse; whoever wants in
        // asks again.
        while let Err(error) = first.replica.add_member(member.clone()).await {
            attempts += 1;
            if attempts == MAX_JOIN_ATTEMPTS {
                return Err(format!("{} is not let in: {error}", node_id(host)));
            }
            tokio::time::sleep(JOIN_RETRY_DELAY).await;
        }
    }
    Ok(())
}

/// How often a host asks to be let in while nothing goes wrong but slow disks, and its pause.
const MAX_JOIN_ATTEMPTS: usize = 10;
const JOIN_RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(500);

fn random_raft_id(world: &World) -> u64 {
    world.with_rng(|rng| rng.random_range(1..=u64::MAX))
}

/// The members, as the leader knows them.
pub fn members(world: &World) -> Vec<MemberState> {
    world.leader().map(|(_, instance)| instance.replica.members()).unwrap_or_default()
}

fn is_member(world: &World, host: usize) -> bool {
    let raft_id = world.instance(host).and_then(|instance| instance.replica.raft_id());
    let is_voter = |m: &MemberState| m.voter && Some(m.member.raft_id) == raft_id;
    members(world).iter().any(is_voter)
}

/// Lets a host in: as a new member, or under its new Raft id.
pub async fn add(world: &Arc<World>, host: usize) {
    let Some(instance) = world.instance(host) else { return };
    if is_member(world, host) {
        return;
    }
    if instance.replica.raft_id().is_none() {
        let prepared = instance.replica.prepare(random_raft_id(world));
        if !matches!(instance.terminated.run_until_cancelled(prepared).await, Some(Ok(()))) {
            return;
        }
    }
    let Some(member) = world.member(host, &instance.replica) else { return };
    let Some((leader, leader_instance)) = world.leader() else { return };
    world.trace.record(format!("{} lets {} in", node_id(leader), node_id(host)));
    let result = leader_instance
        .terminated
        .run_until_cancelled(leader_instance.replica.add_member(member))
        .await;
    let message = match result {
        Some(Ok(())) => "is in".to_owned(),
        Some(Err(error)) => error.to_string(),
        None => "the leader died".to_owned(),
    };
    world.trace.record(format!("{}: {message}", node_id(host)));
}

/// Removes a member; its disk is then taken, as that of a node that left.
pub async fn remove(world: &Arc<World>, host: usize) {
    let Some((leader, leader_instance)) = world.leader() else { return };
    if leader == host || members(world).iter().filter(|m| m.voter).count() < 3 {
        return;
    }
    let name = node_id(host);
    world.trace.record(format!("{} removes {name}", node_id(leader)));
    let removal = leader_instance.replica.remove_member(&name);
    let message = match leader_instance.terminated.run_until_cancelled(removal).await {
        Some(Ok(())) => {
            world.wipe(host);
            world.start(host).await;
            "is out".to_owned()
        }
        Some(Err(error)) => error.to_string(),
        None => "the leader died".to_owned(),
    };
    world.trace.record(format!("{name}: {message}"));
}

/// Whether every voter still has its disk and runs: only then may one lose it.
pub fn is_intact(world: &World) -> bool {
    let members = members(world);
    let runs = |m: &MemberState| {
        let host = index_from_node_id(&m.member.node_id);
        let instance = host.and_then(|host| world.instance(host));
        instance.and_then(|instance| instance.replica.raft_id()) == Some(m.member.raft_id)
    };
    members.iter().filter(|m| m.voter).count() >= 3 && members.iter().all(|m| m.voter && runs(m))
}

/// A member loses its disk and comes back under a new Raft id.
pub async fn lose_disk(world: &Arc<World>, host: usize) {
    if !is_intact(world) || !is_member(world, host) {
        return;
    }
    world.wipe(host);
    tokio::time::sleep(world.millis(100..3000)).await;
    world.start(host).await;
    while !is_member(world, host) && !world.aborted.is_cancelled() {
        add(world, host).await;
        tokio::time::sleep(world.millis(500..2000)).await;
    }
}
