//! Tests for service dependencies on initial start and update.

use swarm_api::{Dependency, DependencyCondition, ReplicatedJobMode};

use super::*;

fn depends_on(service: &str, condition: DependencyCondition) -> impl Fn(&mut ServiceSpec) {
    let dependency =
        Dependency { service: service.into(), condition: condition.into(), ..Default::default() };
    move |spec| spec.depends_on.push(dependency.clone())
}

fn as_job(spec: &mut ServiceSpec) {
    let mode = ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
    spec.mode = Some(service_spec::Mode::ReplicatedJob(mode));
}

fn status_message(world: &World, service: &str) -> String {
    world.tasks(service)[0].status.clone().unwrap().message
}

#[test]
fn tasks_wait_for_dependency_and_report_reason() {
    let mut world = World::new(&["a"]);
    world.create_service("web", 2, depends_on("db", DependencyCondition::ServiceHealthy));
    world.converge();
    assert_eq!(status_message(&world, "web"), "waiting for service db to be created");
    world.create_service("db", 1, |_| {});
    world.run_passes();
    assert_eq!(status_message(&world, "web"), "waiting for db to be healthy");
    world.report_state(&world.tasks("db")[0].id, TaskState::Starting);
    world.run_passes();
    assert_eq!(world.running_count("web"), 0);
    world.converge();
    assert_eq!(world.running_count("web"), 2);
}

#[test]
fn restart_does_not_wait_for_dependency() {
    let mut world = World::new(&["a"]);
    world.create_service("db", 1, |_| {});
    world.create_service("web", 1, depends_on("db", DependencyCondition::ServiceStarted));
    world.converge();
    world.remove::<Service>("db");
    world.report_state(&world.tasks("web")[0].id, TaskState::Failed);
    world.advance_secs(20);
    assert_eq!(world.running_count("web"), 1);
}

#[test]
fn update_waits_for_dependency_job_to_complete() {
    let mut world = World::new(&["a"]);
    world.create_service("migrate", 1, as_job);
    world.create_service("web", 2, depends_on("migrate", DependencyCondition::ServiceCompleted));
    world.converge();
    assert_eq!(status_message(&world, "web"), "waiting for migrate to complete");
    world.complete_running_tasks("migrate");
    world.converge();
    let before: Vec<String> = world.active_tasks("web").into_iter().map(|t| t.id).collect();
    assert_eq!(before.len(), 2);
    world.set_image("migrate", "app:2");
    let now = world.now;
    world.edit::<Service>("migrate", |s| crate::job::start_run(s, now, ""));
    world.set_image("web", "app:2");
    world.advance_secs(60);
    let during: Vec<String> = world.active_tasks("web").into_iter().map(|t| t.id).collect();
    assert_eq!(during, before);
    let status = world.get_service("web").update_status.unwrap();
    assert_eq!(status.message, "update in progress: waiting for migrate to complete");
    world.complete_running_tasks("migrate");
    world.advance_secs(60);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    assert!(world.active_tasks("web").iter().all(|t| !before.contains(&t.id)));
}

#[test]
fn waiting_task_does_not_start_when_its_service_is_updated() {
    let mut world = World::new(&["a"]);
    world.create_service("migrate", 1, as_job);
    world.create_service("web", 1, depends_on("migrate", DependencyCondition::ServiceCompleted));
    world.converge();
    world.set_image("web", "app:2");
    world.advance_secs(60);
    assert_eq!(world.running_count("web"), 0);

    world.complete_running_tasks("migrate");
    world.advance_secs(60);
    assert_eq!(world.running_count("web"), 1);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
}

#[test]
fn version_without_dependencies_restarts_while_its_successor_waits() {
    let mut world = World::new(&["a"]);
    world.create_service("migrate", 1, as_job);
    world.create_service("web", 1, |_| {});
    world.converge();
    world.set_image("web", "app:2");
    let wait = depends_on("migrate", DependencyCondition::ServiceCompleted);
    world.edit::<Service>("web", |service| wait(service.spec.as_mut().unwrap()));
    world.report_state(&world.tasks("web")[0].id, TaskState::Failed);
    world.advance_secs(60);
    assert_eq!(world.running_count("web"), 1);
}

fn starts_after(service: &str) -> impl Fn(&mut ServiceSpec) {
    let dependency =
        Dependency { service: service.into(), ordering_only: true, ..Default::default() };
    move |spec| spec.depends_on.push(dependency.clone())
}

#[test]
fn only_ordering_dependencies_time_out() {
    let mut world = World::new(&["a"]);
    world.create_service("db", 1, |spec| {
        task_template(spec).placement.get_or_insert_default().constraints =
            vec!["node.id==b".into()];
    });
    world.create_service("web", 1, starts_after("db"));
    world.create_service("strict", 1, depends_on("db", DependencyCondition::ServiceStarted));
    world.advance_secs(25);
    assert_eq!(status_message(&world, "web"), "waiting for db to start");
    world.advance_secs(10);
    assert_eq!((world.running_count("web"), world.running_count("strict")), (1, 0));
    world.set_image("web", "app:2");
    world.advance_secs(25);
    assert_eq!(world.update_state("web"), UpdateState::Updating);
    world.advance_secs(25);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
}

#[test]
fn ordering_dependency_without_replicas_causes_no_wait() {
    let mut world = World::new(&["a"]);
    world.create_service("zero", 0, |_| {});
    world.create_service("web", 1, starts_after("zero"));
    world.converge();
    assert_eq!(world.running_count("web"), 1);
}
