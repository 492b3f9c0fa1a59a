//! Tests for global services.

use super::*;

fn task_node_ids(world: &World) -> Vec<String> {
    let mut nodes: Vec<String> =
        world.active_tasks("agent").into_iter().map(|t| t.node_id).collect();
    nodes.sort();
    nodes
}

#[test]
fn runs_one_task_per_eligible_node() {
    let mut world = World::new(&["a", "b", "c"]);
    world.set_node_label("a", "disk", "ssd");
    world.set_node_label("b", "disk", "ssd");
    world.create_service("agent", 0, |s| {
        as_global(s);
        task_template(s).placement.get_or_insert_default().constraints =
            vec!["node.labels.disk==ssd".into()];
    });
    world.converge();
    assert_eq!(task_node_ids(&world), ["a", "b"]);
    assert_eq!(world.tasks("agent")[0].slot, 0);
    world.set_node_label("c", "disk", "ssd");
    world.set_node_label("b", "disk", "hdd");
    world.converge();
    assert_eq!(task_node_ids(&world), ["a", "c"]);
}

#[test]
fn handles_new_drained_and_paused_nodes() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("agent", 0, as_global);
    world.converge();
    world.add_node("c");
    world.set_availability("a", NodeAvailability::Drain);
    world.set_availability("b", NodeAvailability::Pause);
    world.add_node("d");
    world.set_availability("d", NodeAvailability::Pause);
    world.converge();
    assert_eq!(task_node_ids(&world), ["b", "c"]);
}

#[test]
fn failed_task_restarts_on_same_node_after_delay() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("agent", 0, as_global);
    world.converge();
    let failed = world.active_tasks("agent").remove(0);
    world.report_state(&failed.id, TaskState::Failed);
    world.advance_secs(4);
    assert_eq!(world.running_count("agent"), 1);
    world.advance_secs(1);
    assert_eq!(
        (world.running_count("agent"), task_node_ids(&world)),
        (2, vec!["a".into(), "b".into()])
    );
}

#[test]
fn task_survives_node_outage() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("agent", 0, as_global);
    world.converge();
    let before: Vec<String> = world.active_tasks("agent").into_iter().map(|t| t.id).collect();
    world.set_node_state("b", NodeState::NodeDown);
    world.converge();
    world.set_node_state("b", NodeState::NodeReady);
    world.converge();
    let after: Vec<String> = world.active_tasks("agent").into_iter().map(|t| t.id).collect();
    assert_eq!(before, after);
}

#[test]
fn deletes_task_of_removed_node() {
    let mut world = World::new(&["a", "b"]);
    world.create_service("agent", 0, as_global);
    world.converge();
    world.remove::<Node>("b");
    world.converge();
    assert_eq!(world.tasks("agent").len(), 1);
}

#[test]
fn updates_nodes_sequentially() {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_service("agent", 0, as_global);
    world.converge();
    world.set_image("agent", "app:2");
    world.run_passes();
    let count_ready = |w: &World| {
        w.tasks("agent").iter().filter(|t| t.desired_state() == TaskState::Ready).count()
    };
    assert_eq!(count_ready(&world), 1);
    world.advance_secs(60);
    assert_eq!(world.update_state("agent"), UpdateState::UpdateCompleted);
    assert_eq!(task_node_ids(&world), ["a", "b", "c"]);
    assert!(world.active_tasks("agent").iter().all(|t| t.spec_version == 2));
}
