//! Tests for task rebalancing.

use swarm_api::Mount;
use swarm_scheduler::RebalanceLimits;

use super::*;
use crate::{plan_relocations, relocate};

/// Applies all useful moves and returns their number.
fn rebalance(world: &World) -> usize {
    let moves = plan_relocations(
        &world.store.view(),
        world.now,
        RebalanceLimits { max_moves: 100, min_task_difference: 2 },
    );
    block_on(world.store.transact(world.now, |tx| relocate(tx, &moves))).unwrap()
}

fn node_ids(world: &World, service: &str) -> Vec<String> {
    let mut node_ids: Vec<String> =
        world.active_tasks(service).into_iter().map(|t| t.node_id).collect();
    node_ids.sort();
    node_ids
}

#[test]
fn moves_tasks_to_new_node_without_losing_replicas() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 4, |_| {});
    world.converge();
    world.add_node("b");
    world.converge();
    assert_eq!(node_ids(&world, "web"), ["a"; 4], "tasks should not move automatically");
    assert_eq!(rebalance(&world), 2);
    for _ in 0..10 {
        world.run_passes();
        assert!(world.running_count("web") >= 4);
        world.run_agents();
    }
    world.advance_secs(60);
    assert_eq!(node_ids(&world, "web"), ["a", "a", "b", "b"]);
    assert_eq!(rebalance(&world), 0, "rebalancing should converge");
    let moved: Vec<Task> =
        world.tasks("web").into_iter().filter(|t| !t.eviction_reason.is_empty()).collect();
    assert_eq!(moved.len(), 2);
    assert!(moved.iter().any(|t| t.eviction_reason.ends_with("are on a, 0 on b")), "{moved:?}");
}

#[test]
fn skips_tasks_that_cannot_overlap() {
    let mut world = World::new(&["a"]);
    world.create_service("files", 3, |s| {
        let mount = Mount { source: "data".into(), target: "/data".into(), ..Mount::default() };
        task_template(s).container.as_mut().unwrap().mounts.push(mount);
    });
    world.converge();
    world.add_node("b");
    world.converge();
    assert_eq!(rebalance(&world), 0);
}
