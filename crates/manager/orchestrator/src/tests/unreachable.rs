//! Tests for tasks on a node that is down, and that may return.

use swarm_api::{Placement, RestartCondition};

use super::*;

fn pin_to_a(spec: &mut ServiceSpec) {
    let constraints = vec!["node.id==a".into()];
    task_template(spec).placement = Some(Placement { constraints, ..Placement::default() });
}

fn never_restart(spec: &mut ServiceSpec) {
    let condition = RestartCondition::None.into();
    set_restart_policy(spec, RestartPolicy { condition, ..RestartPolicy::default() });
}

fn singleton_with_volume(spec: &mut ServiceSpec) {
    with_volume(spec);
    task_template(spec).singleton = true;
}

fn active_ids(world: &World) -> Vec<String> {
    world.active_tasks("db").into_iter().map(|task| task.id).collect()
}

#[test]
fn task_that_cannot_move_survives_a_partition() {
    let ties: [fn(&mut ServiceSpec); 4] =
        [with_volume, pin_to_a, never_restart, singleton_with_volume];
    for (index, tie) in ties.into_iter().enumerate() {
        let mut world = World::new(&["a", "b"]);
        world.create_service("db", 1, tie);
        world.converge();
        let task = world.active_tasks("db").remove(0);

        for seconds in [6, 600] {
            world.set_node_state(&task.node_id, NodeState::NodeDown);
            world.advance_secs(seconds);
            world.set_node_state(&task.node_id, NodeState::NodeReady);
            world.converge();
            assert_eq!(active_ids(&world), [task.id.as_str()], "case {index}, {seconds} s");
        }
    }
}

#[test]
fn held_task_is_replaced_once_a_node_is_available() {
    let mut world = World::new(&["a"]);
    world.create_service("db", 1, |spec| task_template(spec).singleton = true);
    world.converge();
    world.set_node_state("a", NodeState::NodeDown);
    world.advance_secs(5);

    world.add_node("b");
    world.advance_secs(11);
    let [next] = &world.active_tasks("db")[..] else { panic!("the old task should be shut down") };
    assert_eq!((&*next.node_id, next.desired_state()), ("b", TaskState::Ready));
    world.advance_secs(1);
    assert_eq!(world.active_tasks("db")[0].state(), TaskState::Running);
}

#[test]
fn paused_node_keeps_its_tasks_until_the_pause_ends_or_it_is_drained() {
    let set_paused = |world: &World, paused: bool| {
        world.edit::<Node>("a", |node| node.status.as_mut().unwrap().eviction_paused = paused);
    };

    for is_drained in [false, true] {
        let mut world = World::new(&["a"]);
        world.create_service("db", 2, |_| {});
        world.converge();
        let before = active_ids(&world);

        world.add_node("b");
        world.set_node_state("a", NodeState::NodeDown);
        set_paused(&world, true);
        world.advance_secs(30);
        assert_eq!(active_ids(&world), before);

        if is_drained {
            world.set_availability("a", NodeAvailability::Drain);
        } else {
            set_paused(&world, false);
        }
        world.converge();
        assert!(world.active_tasks("db").iter().all(|task| task.node_id == "b"));
    }
}
