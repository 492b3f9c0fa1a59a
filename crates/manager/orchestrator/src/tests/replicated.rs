//! Tests for replicated services.

use super::*;

fn slot_numbers(tasks: &[Task]) -> Vec<u64> {
    let mut slots: Vec<u64> = tasks.iter().map(|t| t.slot).collect();
    slots.sort_unstable();
    slots
}

fn scale(world: &World, name: &str, replicas: u64) {
    let mode = service_spec::Mode::Replicated(ReplicatedMode { replicas });
    world.update_service(name, |s| s.mode = Some(mode));
}

#[test]
fn single_pass_creates_and_assigns_tasks() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("web", 3, |_| {});
    world.run_pass();
    let tasks = world.tasks("web");
    assert_eq!(slot_numbers(&tasks), [1, 2, 3]);
    assert!(tasks.iter().all(|t| t.state() == TaskState::Assigned && !t.node_id.is_empty()));
    let message = &tasks[0].status.as_ref().unwrap().message;
    assert_eq!(message, "scheduler assigned task to node");
    assert_eq!(tasks[0].full_name(), "web.1.t0001");
    assert!(world.run_pass().is_empty());
}

#[test]
fn reuses_lowest_free_slot_numbers() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 3, |_| {});
    world.converge();
    let second = world.tasks("web").into_iter().find(|t| t.slot == 2).unwrap();
    world.remove::<Task>(second.id());
    scale(&world, "web", 4);
    world.converge();
    assert_eq!(slot_numbers(&world.active_tasks("web")), [1, 2, 3, 4]);
}

#[test]
fn scale_down_removes_from_most_loaded_node() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 3, |_| {});
    world.converge();
    world.add_node("b");
    scale(&world, "web", 4);
    world.converge();
    assert_eq!(world.active_tasks("web").iter().filter(|t| t.node_id == "b").count(), 1);
    scale(&world, "web", 2);
    world.converge();
    let remaining = world.active_tasks("web");
    assert_eq!(slot_numbers(&remaining), [1, 4]);
    assert_eq!(world.tasks("web").len(), 2, "removed tasks should be deleted after stopping");
}

#[test]
fn scale_down_removes_pending_tasks_first() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 2, |s| {
        task_template(s).placement.get_or_insert_default().max_replicas = 2;
    });
    world.converge();
    scale(&world, "web", 4);
    world.converge();
    assert_eq!(world.active_tasks("web").len(), 4);
    scale(&world, "web", 2);
    world.converge();
    assert_eq!(slot_numbers(&world.active_tasks("web")), [1, 2]);
    assert_eq!(world.tasks("web").len(), 2);
}

#[test]
fn removed_service_tasks_stop_before_deletion() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 2, |_| {});
    world.converge();
    world.remove::<Service>("web");
    world.run_passes();
    let tasks = world.tasks("web");
    assert_eq!(tasks.len(), 2);
    assert!(tasks.iter().all(|t| t.desired_state() == TaskState::Remove));
    world.converge();
    assert!(world.tasks("web").is_empty());
}

#[test]
fn unassigned_tasks_are_deleted_with_service() {
    let mut world = World::new(&[]);
    world.create_service("web", 2, |_| {});
    world.run_passes();
    assert_eq!(world.tasks("web").len(), 2);
    world.remove::<Service>("web");
    world.run_passes();
    assert!(world.tasks("web").is_empty());
}

#[test]
fn down_node_tasks_are_replaced_and_later_stopped() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("web", 2, |_| {});
    world.converge();
    world.set_node_state("b", NodeState::NodeDown);
    world.converge();
    let live = world.active_tasks("web");
    assert!(live.iter().all(|t| t.node_id == "a" && t.state() == TaskState::Running));
    assert_eq!(slot_numbers(&live), [1, 2]);
    assert_eq!(
        world.running_count("web"),
        3,
        "task on the down node should still be reported as running"
    );
    world.set_node_state("b", NodeState::NodeReady);
    world.converge();
    assert_eq!(world.running_count("web"), 2);
}

#[test]
fn drain_moves_tasks_and_pause_keeps_them() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("web", 4, |_| {});
    world.converge();
    world.set_availability("a", NodeAvailability::Drain);
    world.converge();
    assert!(world.active_tasks("web").iter().all(|t| t.node_id == "b"));
    world.set_availability("a", NodeAvailability::Active);
    world.set_availability("b", NodeAvailability::Pause);
    scale(&world, "web", 5);
    world.converge();
    let count_on =
        |node: &str| world.active_tasks("web").iter().filter(|t| t.node_id == node).count();
    assert_eq!((count_on("a"), count_on("b")), (1, 4));
}

#[test]
fn drain_honors_update_parallelism() {
    for (parallelism, expected) in [(1, 1), (2, 2), (0, 5)] {
        let mut world = World::new(&["a"]);
        world.create_service("web", 5, |s| {
            with_volume(s);
            set_update_config(s, UpdateConfig { parallelism, ..Default::default() });
        });
        world.converge();
        world.add_node("b");
        world.set_availability("a", NodeAvailability::Drain);
        world.run_passes();
        let is_ready = |t: &&Task| t.desired_state() == TaskState::Ready;
        assert_eq!(world.tasks("web").iter().filter(is_ready).count(), expected, "{parallelism}");
        assert_eq!(
            world.running_count("web"),
            5,
            "old tasks should run until replacements are ready"
        );
        world.converge();
        assert!(world.active_tasks("web").iter().all(|t| t.node_id == "b"));
    }
}

#[test]
fn drain_keeps_tasks_without_replacement_node() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 3, |_| {});
    world.create_service("db", 3, with_volume);
    world.converge();
    world.set_availability("a", NodeAvailability::Drain);
    world.advance_secs(600);
    assert_eq!(world.running_count("web"), 3);
    assert_eq!(world.running_count("db"), 3, "tasks should not stop without a replacement");
}

#[test]
fn drain_honors_start_first_order() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("web", 1, |s| {
        set_update_config(s, UpdateConfig { order: 1, parallelism: 1, ..Default::default() });
    });
    world.converge();
    let first = world.active_tasks("web").remove(0);
    world.set_availability(&first.node_id, NodeAvailability::Drain);
    world.run_passes();
    assert_eq!(world.active_tasks("web").len(), 2);
    assert_eq!(world.running_count("web"), 1);
    world.converge();
    let live = world.active_tasks("web");
    assert_eq!(live.len(), 1);
    assert_ne!(live[0].node_id, first.node_id);
}

/// With the clock behind, replacements have earlier timestamps than the tasks they replace.
#[test]
fn drain_works_when_leader_clock_is_behind() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("web", 3, |_| {});
    world.converge();
    world.now = world.now - 600 * SECOND;
    world.set_availability("a", NodeAvailability::Drain);
    world.converge();
    assert!(world.active_tasks("web").iter().all(|t| t.node_id == "b"));
    assert_eq!(world.running_count("web"), 3);
}

#[test]
fn drain_keeps_last_serving_task() {
    let mut world = World::new(&["a", "b", "c"]);
    // The volume forces stop-first order.
    world.create_service("db", 2, with_volume);
    world.converge();
    let node_ids: Vec<String> = world.active_tasks("db").into_iter().map(|t| t.node_id).collect();
    world.set_node_state(&node_ids[0], NodeState::NodeDown);
    world.set_availability(&node_ids[1], NodeAvailability::Drain);
    world.run_passes();
    let is_serving = |t: &Task| t.node_id == node_ids[1] && t.state() == TaskState::Running;
    assert!(
        world.active_tasks("db").iter().any(is_serving),
        "last serving task should keep running"
    );
    world.advance_secs(60);
    let live = world.active_tasks("db");
    assert!(live.len() == 2 && live.iter().all(|t| !node_ids.contains(&t.node_id)), "{live:#?}");
}

#[test]
fn removed_node_tasks_are_orphaned_and_replaced() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("web", 2, |_| {});
    world.converge();
    world.remove::<Node>("b");
    world.converge();
    assert!(world.active_tasks("web").iter().all(|t| t.node_id == "a"));
    assert_eq!(world.active_tasks("web").len(), 2);
    assert_eq!(world.tasks("web").iter().filter(|t| t.state() == TaskState::Orphaned).count(), 1);
}
