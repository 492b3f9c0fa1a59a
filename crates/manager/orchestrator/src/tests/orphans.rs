//! Tests for tasks on nodes that remain down.

use super::*;

const DAY_SECS: u32 = 24 * 3600;

#[test]
fn orphans_tasks_after_one_day() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 1, |_| {});
    world.create_service("agent", 0, as_global);
    world.converge();
    let tasks: Vec<Task> = ["web", "agent"].iter().flat_map(|s| world.active_tasks(s)).collect();
    assert_eq!(tasks.len(), 2);
    let states = |world: &World| -> Vec<TaskState> {
        let view = world.store.view();
        tasks.iter().map(|t| view.get::<Task>(t.id()).unwrap().state()).collect()
    };
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(DAY_SECS - 1);
    assert_eq!(states(&world), [TaskState::Running; 2], "tasks should not be orphaned yet");
    world.advance_secs(1);
    assert_eq!(states(&world), [TaskState::Orphaned; 2]);
    world.set_node_state("a", NodeState::NodeReady);
    world.converge();
    assert_eq!(
        (world.running_count("web"), world.running_count("agent")),
        (1, 1),
        "replacements should be running"
    );
}

#[test]
fn deletes_orphaned_task_of_removed_service() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 1, |_| {});
    world.converge();
    world.remove::<Service>("web");
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(DAY_SECS - 1);
    assert_eq!(world.tasks("web").len(), 1);
    world.advance_secs(1);
    assert!(world.tasks("web").is_empty());
}
