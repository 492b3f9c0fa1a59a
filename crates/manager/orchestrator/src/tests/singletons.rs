//! Tests for singleton tasks, which must never run on two nodes at once, even if a node is
//! unreachable.

use swarm_api::{TaskStatus, TerminationReason};

use super::*;

fn world_with_singleton() -> World {
    let mut world = World::new(&["a", "b"]);
    world.create_service("db", 1, |s| task_template(s).singleton = true);
    world.converge();
    world
}

fn active_task(world: &World) -> Task {
    world.active_tasks("db").remove(0)
}

#[test]
fn replacement_starts_after_lease_expires() {
    let mut world = world_with_singleton();
    let before = active_task(&world);
    world.set_node_state(&before.node_id, NodeState::NodeDown);
    world.advance_secs(16);
    let next = active_task(&world);
    assert_ne!(next.node_id, before.node_id);
    assert_eq!((next.desired_state(), next.state()), (TaskState::Ready, TaskState::Ready));
    world.advance_secs(1);
    assert_eq!(active_task(&world).state(), TaskState::Running);
}

#[test]
fn replacement_waits_for_the_restart_deadline_of_an_upgrade() {
    let mut world = world_with_singleton();
    let restart_deadline = Some((world.now + std::time::Duration::from_secs(100)).into());
    let upgrade = swarm_api::ClusterUpgrade { restart_deadline, ..Default::default() };
    world.edit::<swarm_api::Cluster>("cluster", |cluster| cluster.upgrade = Some(upgrade.clone()));

    world.set_node_state(&active_task(&world).node_id, NodeState::NodeDown);
    world.advance_secs(101);
    assert_eq!(active_task(&world).state(), TaskState::Ready);
    world.advance_secs(1);
    assert_eq!(active_task(&world).state(), TaskState::Running);
}

#[test]
fn expired_lease_of_a_replaced_task_is_not_a_crash() {
    let mut world = world_with_singleton();
    let task = active_task(&world);
    let failed = TaskStatus { state: TaskState::Failed.into(), ..TaskStatus::default() };
    let reason = |task: &Task| crate::task_status::sanitize(task, &failed).termination_reason();
    assert_eq!(reason(&task), TerminationReason::Unspecified);

    world.set_node_state(&task.node_id, NodeState::NodeDown);
    world.advance_secs(17);
    let replaced = world.tasks("db").into_iter().find(|other| other.id == task.id).unwrap();
    assert_eq!(reason(&replaced), TerminationReason::Evicted);
}

#[test]
fn expired_lease_uses_no_restart_attempt_of_a_singleton() {
    let mut expired = TaskStatus { state: TaskState::Failed.into(), ..TaskStatus::default() };
    expired.set_termination_reason(TerminationReason::LeaseExpired);

    // Other tasks have no lease, so a node cannot exempt them from the limit.
    for (singleton, expected_running) in [(true, 1), (false, 0)] {
        let mut world = World::new(&["a"]);
        world.create_service("db", 1, |spec| {
            let template = task_template(spec);
            template.singleton = singleton;
            template.restart.get_or_insert_default().max_attempts = 1;
        });
        world.converge();

        for _ in 0..2 {
            let task = active_task(&world);
            let status = crate::task_status::sanitize(&task, &expired);
            world.edit::<Task>(&task.id, |task| task.status = Some(status.clone()));
            world.run_passes();
            world.advance_secs(10);
        }
        assert_eq!(world.running_count("db"), expected_running, "singleton: {singleton}");
    }
}

#[test]
fn backward_clock_step_does_not_extend_the_lease() {
    let mut world = world_with_singleton();
    let node_id = active_task(&world).node_id;
    world.set_node_state(&node_id, NodeState::NodeDown);
    world.run_passes();

    world.now = world.now - 600 * SECOND;
    world.advance_secs(19);
    assert_eq!(active_task(&world).state(), TaskState::Running);
}

#[test]
fn waits_for_lease_of_removed_node_or_slot() {
    let mut world = world_with_singleton();
    let node = active_task(&world).node_id;
    world.remove::<Node>(&node);
    world.advance_secs(16);
    assert_eq!(world.running_count("db"), 0);
    world.advance_secs(1);
    assert_eq!(world.running_count("db"), 1);
    let replicas = |n| {
        move |s: &mut ServiceSpec| {
            s.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: n }));
        }
    };
    world.add_node("c");
    let node = active_task(&world).node_id;
    world.set_node_state(&node, NodeState::NodeDown);
    world.update_service("db", replicas(0));
    world.converge();
    world.update_service("db", replicas(1));
    world.advance_secs(16);
    assert!(world.active_tasks("db").iter().all(|t| t.state() < TaskState::Running));
    world.advance_secs(1);
    assert_eq!(active_task(&world).state(), TaskState::Running);
}

#[test]
fn replacement_waits_indefinitely_for_stuck_singleton() {
    let mut world = world_with_singleton();
    let before = active_task(&world);
    world.set_image("db", "app:2");
    world.run_passes();
    let next = world.active_tasks("db").pop().unwrap();
    world.report_state(&next.id, TaskState::Ready);
    // The agent is reachable but cannot stop the old task.
    for _ in 0..100 {
        world.run_passes();
        world.now += 60 * SECOND;
    }
    assert_eq!(active_task(&world).desired_state(), TaskState::Ready);
    world.report_state(&before.id, TaskState::Shutdown);
    world.converge();
    assert_eq!(active_task(&world).state(), TaskState::Running);
}
