//! Tests that a rolling update keeps a service available when tasks or nodes fail.

use super::updates::{active_images, one_by_one, world_with_service};
use super::*;

fn is_stopping(world: &World, task: &Task) -> bool {
    let tasks = world.tasks("web");
    tasks.iter().find(|t| t.id == task.id).unwrap().desired_state() >= TaskState::Shutdown
}

/// Starts updating a service with two replicas, then fails the first new task before its
/// replacement starts. Returns the remaining old task, which is the only one serving.
fn world_with_one_serving_task(config: UpdateConfig) -> (World, Task) {
    let mut world =
        world_with_service(2, UpdateConfig { monitor: seconds(1), delay: seconds(10), ..config });
    world.set_image("web", "app:2");
    world.converge();
    let (new, old) =
        world.active_tasks("web").into_iter().partition::<Vec<_>, _>(|t| t.spec_version > 1);
    world.now += 3 * SECOND;
    world.report_state(&new[0].id, TaskState::Failed);
    world.run_passes();
    world.now += 11 * SECOND;
    world.run_passes();
    (world, old[0].clone())
}

#[test]
fn update_keeps_last_serving_task_and_reports_it() {
    let (mut world, old) = world_with_one_serving_task(one_by_one());
    let next =
        world.active_tasks("web").into_iter().find(|t| t.desired_state() == TaskState::Ready);
    world.report_state(&next.unwrap().id, TaskState::Ready);
    world.run_passes();
    assert!(!is_stopping(&world, &old), "last serving task should keep running");
    let message = world.get_service("web").update_status.unwrap().message;
    let expected =
        "is the only task serving requests and will be replaced when another task is running";
    assert_eq!(message, format!("update in progress: {} {expected}", old.slot_name()));
    world.converge();
    assert!(is_stopping(&world, &old));
    world.advance_secs(60);
    assert_eq!(active_images(&world), ["app:2"; 2]);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
}

#[test]
fn slot_remains_in_progress_after_node_loss() {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_service("web", 3, |s| {
        set_update_config(s, UpdateConfig { delay: seconds(5), ..one_by_one() })
    });
    world.converge();
    world.set_image("web", "app:2");
    world.converge();
    let new = world.active_tasks("web").into_iter().find(|t| t.spec_version > 1).unwrap();
    world.now += 6 * SECOND;
    world.set_node_state(&new.node_id, NodeState::NodeDown);
    world.run_passes();
    let old = || world.active_tasks("web").iter().filter(|t| t.spec_version == 1).count();
    assert_eq!(old(), 2, "both remaining old tasks should keep running");
    world.advance_secs(60);
    assert_eq!(active_images(&world), ["app:2"; 3]);
}
