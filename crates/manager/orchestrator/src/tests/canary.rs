//! Tests for the tasks and the traffic split of canary releases. The tests supply the verdicts.

use swarm_api::service::canary::traffic_split;
use swarm_api::{CanaryConfig, CanaryState, CanaryTimeoutAction, CanaryVerdict, Dependency};
use tokio_util::sync::CancellationToken;

use super::updates::{active_images, one_by_one, world_with_service};
use super::*;

/// Returns a service with steps of 10% and 30% whose update to `image` has not been reconciled yet.
fn release(replicas: u64, image: &str) -> World {
    let world = world_with_service(replicas, one_by_one());
    world.update_service("web", |spec| {
        spec.canary = Some(CanaryConfig { steps: vec![10, 30], ..CanaryConfig::standard() });
    });
    world.set_image("web", image);
    world.edit::<Service>("web", |service| {
        let spec_version = service.spec_version;
        service.canary = Some(CanaryState { spec_version, ..CanaryState::default() });
    });
    world
}

impl World {
    fn end_step(&mut self, verdict: CanaryVerdict) {
        self.edit::<Service>("web", |s| s.canary.as_mut().unwrap().set_verdict(verdict));
        self.converge();
    }

    fn edit_spec(&mut self, edit: impl Fn(&mut ServiceSpec) + Sync) {
        self.edit::<Service>("web", |service| edit(service.spec.as_mut().unwrap()));
        self.converge();
    }

    /// Returns the numbers of active tasks with the stable image and with another one, and the new
    /// version's share.
    fn release_state(&self) -> (usize, usize, Option<u32>) {
        let images = active_images(self);
        let stable = images.iter().filter(|image| *image == "app:1").count();
        let percent = traffic_split(&self.get_service("web")).map(|split| split.percent);
        (stable, images.len() - stable, percent)
    }

    fn active_ids(&self) -> Vec<String> {
        self.active_tasks("web").into_iter().map(|task| task.id).collect()
    }
}

#[test]
fn adds_tasks_per_step_and_replaces_stable_tasks_after_the_last() {
    let mut world = release(4, "app:2");
    world.run_passes();
    assert_eq!(world.release_state(), (4, 1, Some(0)), "no share until the task is running");
    world.advance_secs(3600);
    assert_eq!(world.release_state(), (4, 1, Some(10)));
    world.edit::<Service>("web", |s| s.canary.as_mut().unwrap().set_verdict(CanaryVerdict::Pass));
    world.run_passes();
    assert_eq!(world.release_state(), (4, 2, Some(20)), "one of five tasks serves a fifth");
    world.converge();
    assert_eq!(world.release_state(), (4, 2, Some(30)));
    let canaries = world.active_ids().split_off(4);
    world.end_step(CanaryVerdict::Pass);
    world.advance_secs(60);
    assert_eq!(world.release_state(), (0, 4, None));
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    assert!(canaries.iter().all(|id| world.active_ids().contains(id)));
    assert!(world.active_tasks("web").iter().all(|task| !task.canary));
}

#[test]
fn rollback_keeps_the_stable_tasks() {
    for (image, verdict) in [("app:2", Some(CanaryVerdict::Fail)), ("bad:1", None)] {
        let mut world = release(2, image);
        let stable = world.active_ids();
        world.converge();
        verdict.into_iter().for_each(|verdict| world.end_step(verdict));
        world.advance_secs(60);
        assert_eq!((world.active_ids(), world.release_state()), (stable, (2, 0, None)));
        let status = world.get_service("web").update_status.unwrap();
        assert_eq!(status.state(), UpdateState::RollbackCompleted);
        assert!(status.reason.contains("in canary step 1/2"), "{}", status.reason);
    }
}

#[test]
fn insufficient_traffic_pauses_or_rolls_back() {
    let mut world = release(1, "app:2");
    world.converge();
    world.end_step(CanaryVerdict::InsufficientTraffic);
    world.advance_secs(3600);
    assert_eq!(world.update_state("web"), UpdateState::UpdatePaused);
    assert_eq!(world.release_state(), (1, 1, Some(10)));
    world.edit::<Service>("web", |service| service.canary.as_mut().unwrap().promote = true);
    world.advance_secs(60);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    assert_eq!(world.release_state(), (0, 1, None));

    let mut world = release(1, "app:2");
    let action = CanaryTimeoutAction::Rollback;
    world.edit_spec(|spec| spec.canary.as_mut().unwrap().set_timeout_action(action));
    world.end_step(CanaryVerdict::InsufficientTraffic);
    assert_eq!(world.release_state(), (1, 0, None));
}

#[test]
fn scaling_restarts_and_drains_keep_both_versions() {
    let mut world = release(2, "app:2");
    world.converge();
    world.end_step(CanaryVerdict::Pass);
    for (replicas, expected) in [(6, (6, 3, Some(30))), (0, (0, 0, Some(0))), (1, (1, 1, Some(30)))]
    {
        world.edit_spec(|spec| assert!(spec.set_replicas(replicas)));
        assert_eq!(world.release_state(), expected);
    }
    let stable = world.active_tasks("web").into_iter().find(|task| !task.canary).unwrap();
    world.report_state(&stable.id, TaskState::Failed);
    world.advance_secs(10);
    assert_eq!(world.release_state(), (1, 1, Some(30)));
    for (drained, other) in [("a", "b"), ("b", "a")] {
        world.set_availability(other, NodeAvailability::Active);
        world.set_availability(drained, NodeAvailability::Drain);
        world.advance_secs(10);
        assert_eq!(world.release_state(), (1, 1, Some(30)));
        assert!(world.active_tasks("web").iter().all(|task| task.node_id == other));
    }
}

#[test]
fn later_version_replaces_the_canary_tasks_and_starts_over() {
    let mut world = release(4, "app:2");
    world.converge();
    world.end_step(CanaryVerdict::Pass);
    world.edit::<Service>("web", |service| {
        let container = task_template(service.spec.as_mut().unwrap()).container.as_mut();
        container.unwrap().image = "app:3".into();
        service.spec_version += 1;
    });
    world.converge();
    assert_eq!(world.release_state(), (4, 1, Some(10)));
    assert!(!active_images(&world).contains(&"app:2".to_owned()));
}

#[test]
fn service_whose_tasks_cannot_run_is_updated_directly() {
    let mut world = world_with_service(0, one_by_one());
    world.set_image("web", "bad:1");
    world.edit_spec(|spec| assert!(spec.set_replicas(1)));
    world.advance_secs(60);
    world.update_service("web", |spec| spec.canary = Some(CanaryConfig::standard()));
    world.set_image("web", "app:2");
    world.edit::<Service>("web", |service| service.canary = Some(CanaryState::default()));
    world.advance_secs(60);
    assert_eq!(world.release_state(), (0, 1, None));
}

#[test]
fn simulation_assumes_that_every_step_passes() {
    let world = release(3, "app:2");
    let cancel = CancellationToken::new();
    assert!(block_on(crate::simulate(&world.store, world.now, &cancel)).unwrap());
    assert_eq!(world.release_state(), (0, 3, None));
}

#[test]
fn dependent_waits_for_the_promotion() {
    let mut world = release(1, "app:2");
    let dependency = Dependency { service: "web".into(), ..Dependency::default() };
    world.create_service("shop", 1, |spec| spec.depends_on.push(dependency.clone()));
    world.converge();
    world.end_step(CanaryVerdict::Pass);
    assert_eq!(world.running_count("shop"), 0);
    world.end_step(CanaryVerdict::Pass);
    assert_eq!(world.running_count("shop"), 1);
}

#[test]
fn step_starts_when_the_dependencies_are_met() {
    let mut world = release(1, "app:2");
    let has_started =
        |world: &World| world.get_service("web").canary.unwrap().step_started_at.is_some();
    let dependency = Dependency { service: "db".into(), ..Dependency::default() };
    world.edit_spec(|spec| spec.depends_on.push(dependency.clone()));
    assert_eq!((has_started(&world), world.running_count("web")), (false, 1));
    world.create_service("db", 1, |_| {});
    world.converge();
    assert_eq!((has_started(&world), world.release_state()), (true, (1, 1, Some(10))));
}
