//! The pause of eviction when most nodes fail together.

use swarm_orchestrator::EVICTION_PAUSE;

use super::*;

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
        let world = World::new(&NODES);
        let leader = start_dispatcher(&world.store);
        let mut agents = Vec::new();
        for id in NODES {
            agents.push(leader.open_session(id).await);
            // The deadlines fall into different rounds of the check.
            sleep_secs(0.3).await;
        }

        keep_alive(&leader, &agents[failed..], 6).await;
        assert_eq!(node_state(&world, NODES[failed - 1]), NodeState::NodeDown);
        assert_eq!(paused(&world), expected, "{failed} nodes failed");

        let _returned = leader.open_session("a").await;
        assert!(!world.get_node("a").is_eviction_paused());

        keep_alive(&leader, &agents[failed..], EVICTION_PAUSE.as_secs() + 10).await;
        assert_eq!(paused(&world), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn pauses_if_no_node_reaches_a_new_leader() {
    let world = World::new(&NODES);
    let leader = start_dispatcher(&world.store);
    let agents = [leader.open_session("a").await];
    keep_alive(&leader, &agents, 12).await;
    assert_eq!(paused(&world), 3);
}
