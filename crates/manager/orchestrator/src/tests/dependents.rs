//! Tests for restarts of services after an update of their dependencies.

use swarm_api::{Dependency, DependencyCondition, FailureAction};

use super::*;

fn restarts_with(names: &'static [&'static str]) -> impl Fn(&mut ServiceSpec) {
    move |spec| {
        spec.depends_on.extend(names.iter().map(|name| Dependency {
            service: (*name).into(),
            condition: DependencyCondition::ServiceHealthy.into(),
            restart: true,
            ..Dependency::default()
        }));
    }
}

/// Returns a cluster in which `web` depends on `db` both directly and through `api`.
fn diamond() -> World {
    let mut world = World::new(&["a"]);
    world.create_service("db", 2, |_| {});
    world.create_service("api", 1, restarts_with(&["db"]));
    world.create_service("web", 1, restarts_with(&["db", "api"]));
    world.advance_secs(60);
    world
}

/// Returns the number of tasks that `api` and `web` have had.
fn task_counts(world: &World) -> [usize; 2] {
    ["api", "web"].map(|name| world.tasks(name).len())
}

#[test]
fn update_restarts_each_dependent_once_after_it_has_finished() {
    let mut world = diamond();
    world.set_image("db", "app:2");
    world.update_service("db", |spec| {
        let config = UpdateConfig { parallelism: 1, delay: seconds(30), ..Default::default() };
        set_update_config(spec, config);
    });
    world.advance_secs(20);
    assert_eq!(task_counts(&world), [1, 1]);
    let status = world.get_service("api").update_status.unwrap();
    assert_eq!(status.message, "update in progress: waiting for db to be updated");
    world.advance_secs(300);
    assert_eq!(task_counts(&world), [2, 2]);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    assert_eq!(world.get_service("web").previous_spec, None);
}

#[test]
fn dependent_that_changes_with_its_dependency_is_replaced_once() {
    let mut world = diamond();
    world.set_image("db", "app:2");
    world.set_image("api", "app:2");
    world.advance_secs(300);
    assert_eq!(task_counts(&world), [2, 2]);
}

#[test]
fn scaling_and_crashes_restart_nothing() {
    let mut world = diamond();
    world.update_service("db", |spec| assert!(spec.set_replicas(3)));
    world.report_state(&world.tasks("db")[0].id, TaskState::Failed);
    world.advance_secs(300);
    assert_eq!(task_counts(&world), [1, 1]);
}

#[test]
fn cycle_does_not_loop() {
    let mut world = diamond();
    world.update_service("db", restarts_with(&["web"]));
    world.converge();
    world.set_image("db", "app:2");
    world.advance_secs(600);
    assert_eq!((task_counts(&world), world.tasks("db").len()), ([2, 2], 4));
}

#[test]
fn failed_restart_does_not_roll_back_an_earlier_update() {
    let mut world = diamond();
    let failure_action = FailureAction::FailureRollback.into();
    world.update_service("api", |spec| {
        set_update_config(spec, UpdateConfig { failure_action, ..Default::default() });
    });
    world.set_image("api", "app:2");
    world.advance_secs(60);
    world.set_image("db", "app:2");
    world.converge();
    world.report_state(&world.active_tasks("api")[0].id, TaskState::Failed);
    world.advance_secs(60);
    assert_eq!(world.update_state("api"), UpdateState::UpdatePaused);
    assert_eq!(world.get_service("api").spec.unwrap().container().unwrap().image, "app:2");
}
