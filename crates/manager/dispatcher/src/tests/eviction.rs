//! Eviction is paused when most nodes fail together, and delayed while the leader is congested.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use swarm_controller::clock::Clock;
use swarm_orchestrator::EVICTION_PAUSE;

use super::*;
use crate::testing::start_dispatcher_with_clock;

const NODES: [&str; 4] = ["a", "b", "c", "d"];

fn paused(world: &World) -> usize {
    NODES.iter().filter(|id| world.get_node(id).is_eviction_paused()).count()
}

async fn keep_alive(leader: &TestDispatcher, agents: &[Agent], seconds: u64) {
    for _ in 0..seconds {
        for agent in agents {
            leader.heartbeat(agent).await.unwrap();
        }
        sleep_secs(1.0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn pauses_for_a_limited_time_if_most_nodes_fail() {
    for (failed, expected) in [(1, 0), (2, 0), (3, 3)] {
        let world = World::unversioned(&NODES);
        let leader = start_dispatcher(&world.store);
        let mut agents = Vec::new();
        for id in NODES {
            agents.push(leader.open_session(id).await);
            // The deadlines fall into different rounds of the check.
            sleep_secs(0.3).await;
        }

        // A leader that has lost most nodes gets the time to hand over.
        keep_alive(&leader, &agents[failed..], 6).await;
        assert_eq!(node_state(&world, "a") == NodeState::NodeDown, expected == 0);

        keep_alive(&leader, &agents[failed..], 4).await;
        assert_eq!(node_state(&world, NODES[failed - 1]), NodeState::NodeDown);
        assert_eq!(paused(&world), expected, "{failed} nodes failed");

        let _returned = leader.open_session("a").await;
        assert!(!world.get_node("a").is_eviction_paused());

        keep_alive(&leader, &agents[failed..], EVICTION_PAUSE.as_secs() + 10).await;
        assert_eq!(paused(&world), 0);
    }
}

/// The server closes the connections of silent nodes one by one, as their pings time out.
#[tokio::test(start_paused = true)]
async fn silent_nodes_whose_connections_have_closed_still_count_as_failed() {
    for silence in [2.5, 4.5] {
        let world = World::unversioned(&NODES);
        let leader = start_dispatcher(&world.store);
        let mut agents = Vec::new();
        for id in NODES {
            agents.push(leader.open_session(id).await);
        }

        sleep_secs(silence).await;
        agents.truncate(1);
        sleep_secs(7.0 - silence).await;
        assert_eq!(node_state(&world, "a"), NodeState::NodeReady, "closed after {silence} s");

        sleep_secs(2.0).await;
        assert!(world.get_node("a").is_eviction_paused(), "closed after {silence} s");
    }
}

#[tokio::test(start_paused = true)]
async fn pause_covers_the_nodes_that_are_marked_down_after_their_restart_grace() {
    let world = World::unversioned(&["a", "b", "c", "d", "e"]);
    let leader = start_dispatcher(&world.store);
    let _open = leader.open_session("a").await;
    let closing = [leader.open_session("b").await, leader.open_session("c").await];
    let healthy = [leader.open_session("d").await, leader.open_session("e").await];

    keep_alive(&leader, &healthy, 5).await;
    drop(closing);
    keep_alive(&leader, &healthy, 21).await;
    assert_eq!(paused(&world), 3);
}

#[tokio::test(start_paused = true)]
async fn restarting_nodes_do_not_make_one_failure_a_mass_failure() {
    let world = World::unversioned(&NODES);
    let leader = start_dispatcher(&world.store);
    let _failed = leader.open_session("a").await;
    for id in &NODES[1..] {
        drop(leader.open_session(id).await);
    }

    sleep_secs(5.0).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeDown);
    assert_eq!(paused(&world), 0);
}

#[tokio::test(start_paused = true)]
async fn pauses_if_no_node_reaches_a_new_leader() {
    let world = World::unversioned(&NODES);
    let leader = start_dispatcher(&world.store);
    let agents = [leader.open_session("a").await];

    // This leader may accept no connections, so it gets the time to hand over too.
    keep_alive(&leader, &agents, 12).await;
    assert_eq!(node_state(&world, "b"), NodeState::NodeReady);

    keep_alive(&leader, &agents, 4).await;
    assert_eq!(paused(&world), 3);
}

#[tokio::test(start_paused = true)]
async fn forward_step_of_the_clock_does_not_end_the_pause() {
    let step = Arc::new(Mutex::new(Duration::ZERO));
    let offset = Arc::clone(&step);
    let clock = Clock::with_steps(move || SystemTime::now() + *offset.lock());

    let world = World::unversioned(&NODES);
    let leader = start_dispatcher_with_clock(&world.store, clock);
    let agents = [leader.open_session("a").await];
    keep_alive(&leader, &agents, 16).await;
    assert_eq!(paused(&world), 3);

    *step.lock() = EVICTION_PAUSE * 100;
    keep_alive(&leader, &agents, 5).await;
    assert_eq!(paused(&world), 3);
}

/// Starts a cluster of 13 nodes that has no congestion yet.
async fn start_large_cluster() -> (World, TestDispatcher, Vec<Agent>) {
    let names: Vec<String> = (0..13).map(|number| format!("n{number}")).collect();
    let world = World::unversioned(&names.iter().map(String::as_str).collect::<Vec<_>>());
    let leader = start_dispatcher(&world.store);
    let mut agents = Vec::new();
    for name in &names {
        agents.push(leader.open_session(name).await);
    }
    // The registrations themselves count as congestion.
    keep_alive(&leader, &agents, 10).await;
    (world, leader, agents)
}

/// Returns the seconds until a silent node is marked down, while twelve others send a heartbeat every
/// `interval` seconds.
async fn seconds_until_down(interval: u64) -> u64 {
    let (world, leader, agents) = start_large_cluster().await;

    let started_at = tokio::time::Instant::now();
    while node_state(&world, "n0") != NodeState::NodeDown {
        keep_alive(&leader, &agents[1..], 1).await;
        sleep_secs((interval - 1) as f64).await;
    }
    started_at.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn silent_node_has_more_time_while_many_heartbeats_are_late() {
    assert!(seconds_until_down(1).await <= 5);

    // This interval is late, but the first such heartbeats precede the silent node's deadline.
    let congested = seconds_until_down(2).await;
    assert!((30..=40).contains(&congested), "{congested} s");
}

#[tokio::test(start_paused = true)]
async fn late_heartbeats_do_not_make_one_failure_a_mass_failure() {
    // The offset varies the age of the live nodes' heartbeats when the silent node is marked down.
    for offset in 1..=5 {
        let (world, leader, agents) = start_large_cluster().await;
        for _ in 0..offset {
            sleep_secs(1.0).await;
            keep_alive(&leader, &agents[1..], 1).await;
        }

        while node_state(&world, "n0") != NodeState::NodeDown {
            keep_alive(&leader, &agents[1..], 1).await;
            sleep_secs(4.0).await;
        }
        assert!(!world.get_node("n0").is_eviction_paused(), "offset {offset}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_is_not_marked_down_while_it_waits_for_its_first_message() {
    let world = World::unversioned(&["a"]);
    let leader = start_dispatcher(&world.store);

    // The first message needs the cache, for which the streams of all nodes queue.
    let cache = leader.dispatcher.shared.cache.lock().await;
    let release = async {
        sleep_secs(4.8).await;
        drop(cache);
    };
    let (agent, ()) = tokio::join!(leader.open_session("a"), release);

    keep_alive(&leader, &[agent], 1).await;
    assert_eq!(node_state(&world, "a"), NodeState::NodeReady);
}
