//! Tests for singleton tasks, which must never run twice, even if a node is unreachable.

use super::*;

fn singleton() -> World {
    let mut world = World::new(&["a", "b"]);
    world.service("db", 1, |s| template(s).singleton = true);
    world.converge();
    world
}

fn live_task(world: &World) -> Task {
    world.live_tasks("db").remove(0)
}

#[test]
fn replacement_starts_after_lease_expires() {
    let mut world = singleton();
    let before = live_task(&world);
    world.set_state(&before.node_id, NodeState::NodeDown);
    world.advance(16);
    let next = live_task(&world);
    assert_ne!(next.node_id, before.node_id);
    assert_eq!((next.desired_state(), next.state()), (TaskState::Ready, TaskState::Ready));
    world.advance(1);
    assert_eq!(live_task(&world).state(), TaskState::Running);
}

#[test]
fn waits_for_lease_of_removed_node_or_slot() {
    let mut world = singleton();
    let node = live_task(&world).node_id;
    world.remove::<Node>(&node);
    world.advance(16);
    assert_eq!(world.running_count("db"), 0);
    world.advance(1);
    assert_eq!(world.running_count("db"), 1);
    let replicas = |n| {
        move |s: &mut ServiceSpec| {
            s.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: n }));
        }
    };
    world.node("c");
    let node = live_task(&world).node_id;
    world.set_state(&node, NodeState::NodeDown);
    world.update("db", replicas(0));
    world.converge();
    world.update("db", replicas(1));
    world.advance(16);
    assert!(world.live_tasks("db").iter().all(|t| t.state() < TaskState::Running));
    world.advance(1);
    assert_eq!(live_task(&world).state(), TaskState::Running);
}

#[test]
fn replacement_waits_indefinitely_for_stuck_singleton() {
    let mut world = singleton();
    let before = live_task(&world);
    world.set_image("db", "app:2");
    world.run_passes();
    let next = world.live_tasks("db").pop().unwrap();
    world.report(&next.id, TaskState::Ready);
    // The agent is reachable but cannot stop the old task.
    for _ in 0..100 {
        world.run_passes();
        world.now += 60 * SECOND;
    }
    assert_eq!(live_task(&world).desired_state(), TaskState::Ready);
    world.report(&before.id, TaskState::Shutdown);
    world.converge();
    assert_eq!(live_task(&world).state(), TaskState::Running);
}
