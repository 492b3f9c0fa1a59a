//! Tests for services that scale to zero.

use swarm_api::{Autoscale, Dependency, DependencyCondition, ScaleEvent};

use super::*;

fn scales_to_zero(spec: &mut ServiceSpec) {
    spec.autoscale = Some(Autoscale { max: 1, ..Autoscale::default() });
}

/// Scales like the autoscaler.
fn scale(world: &World, from: u64, to: u64, nodes: &[&str]) {
    world.edit::<Service>("web", |service| {
        assert!(service.spec.as_mut().unwrap().set_replicas(to));
        let node_ids = nodes.iter().map(|id| (*id).to_owned()).collect();
        service.scale_events.push(ScaleEvent { from, to, node_ids, ..ScaleEvent::default() });
    });
}

#[test]
fn woken_task_prefers_its_previous_node() {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_service("web", 0, scales_to_zero);
    for node in ["c", "b"] {
        scale(&world, 1, 0, &[node]);
        world.converge();
        scale(&world, 0, 1, &[]);
        world.converge();
        assert_eq!(world.active_tasks("web")[0].node_id, node);
    }
    scale(&world, 1, 0, &["b"]);
    world.set_availability("b", NodeAvailability::Drain);
    world.converge();
    scale(&world, 0, 1, &[]);
    world.converge();
    assert_eq!(world.running_count("web"), 1);
}

#[test]
fn woken_task_does_not_wait_for_the_stopping_task() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 1, scales_to_zero);
    world.converge();
    scale(&world, 1, 0, &["a"]);
    world.run_passes();
    scale(&world, 0, 1, &[]);
    world.run_passes();
    let is_starting = |task: &Task| task.desired_state() == TaskState::Running && task.wakeable;
    assert!(world.tasks("web").iter().any(is_starting));
}

#[test]
fn sleeping_dependency_is_met() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 0, scales_to_zero);
    let condition = DependencyCondition::ServiceHealthy.into();
    let dependency = Dependency { service: "web".into(), condition, ..Dependency::default() };
    world.create_service("client", 1, |spec| spec.depends_on = vec![dependency.clone()]);
    world.converge();
    assert_eq!(world.running_count("client"), 1);
}
