//! Tests for the evidence that an update requires of its new tasks.

use swarm_api::{FailureAction, ListeningSockets, RestartCondition, TaskObservations, UpdateOrder};

use super::updates::one_by_one;
use super::*;

/// Returns the new task after `change` to a service that publishes the container ports 80 and 81,
/// and whose task listens on `addresses`.
fn replacement(addresses: &[&str], change: impl Fn(&mut ServiceSpec) + Sync) -> Task {
    let mut world = World::new(&["a"]);
    world.create_service("web", 1, |spec| {
        publish_port(spec, 80, 8080);
        publish_port(spec, 81, 8081);
    });
    world.converge();
    world.edit::<Task>(&world.tasks("web")[0].id, |task| {
        let addresses = addresses.iter().map(ToString::to_string).collect();
        let listening = Some(ListeningSockets { addresses, truncated: false });
        task.status.as_mut().unwrap().observations =
            Some(TaskObservations { listening, ..Default::default() });
    });

    world.set_image("web", "app:2");
    world.edit::<Service>("web", |service| change(service.spec.as_mut().unwrap()));
    world.run_passes();
    world.tasks("web").remove(1)
}

#[test]
fn requires_only_the_published_ports_that_were_served() {
    let task = replacement(&["0.0.0.0:80", "127.0.0.1:81", "0.0.0.0:9000"], |_| {});
    assert_eq!((task.required_ports, task.ready_timeout), (vec![80], seconds(120)));
    assert!(replacement(&[], |_| {}).required_ports.is_empty());
}

#[test]
fn requirement_follows_a_published_port_to_its_new_target() {
    let task = replacement(&["0.0.0.0:80"], |spec| {
        spec.endpoint.as_mut().unwrap().ports[0].target = 90;
        set_update_config(spec, UpdateConfig { ready_timeout: seconds(7), ..one_by_one() });
    });
    assert_eq!((task.required_ports, task.ready_timeout), (vec![90], seconds(7)));
}

#[test]
fn completion_fails_an_update_only_if_the_task_must_keep_running() {
    for (condition, expected) in [
        (RestartCondition::None, UpdateState::UpdateCompleted),
        (RestartCondition::OnFailure, UpdateState::UpdateCompleted),
        (RestartCondition::Any, UpdateState::RollbackCompleted),
    ] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            let mut world = World::new(&["a"]);
            world.create_service("migrate", 1, |spec| {
                let failure_action = FailureAction::FailureRollback.into();
                let config = UpdateConfig { failure_action, order: order.into(), ..one_by_one() };
                set_update_config(spec, config);
                let policy = RestartPolicy { condition: condition.into(), ..Default::default() };
                set_restart_policy(spec, policy);
            });
            world.converge();
            world.complete_running_tasks("migrate");
            world.advance_secs(60);

            world.set_image("migrate", "app:2");
            world.converge();
            world.complete_running_tasks("migrate");
            world.advance_secs(60);
            assert_eq!(world.update_state("migrate"), expected, "{condition:?} {order:?}");
        }
    }
}
