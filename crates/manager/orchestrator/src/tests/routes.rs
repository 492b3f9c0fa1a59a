//! A route replaces no task, and an automatic rollback restores only a spec that the HTTP ingress
//! can coexist with.

use swarm_api::{FailureAction, HttpRoute};

use super::updates::{one_by_one, world_with_service};
use super::*;

fn add_route(spec: &mut ServiceSpec) {
    spec.routes = vec![HttpRoute::default()];
}

fn publish_http_port(spec: &mut ServiceSpec) {
    let ports = vec![PortConfig { published: 80, target: 80, ..PortConfig::default() }];
    spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
}

/// Fails an update of `web`, and returns the reason in its update status.
fn fail_update(edit_previous: fn(&mut ServiceSpec), concurrent_change: fn(&World)) -> String {
    let failure_action = FailureAction::FailureRollback.into();
    let mut world = world_with_service(1, UpdateConfig { failure_action, ..one_by_one() });
    world.set_image("web", "bad:1");
    world.edit::<Service>("web", |web| edit_previous(web.previous_spec.as_mut().unwrap()));
    concurrent_change(&world);
    world.advance_secs(60);
    world.get_service("web").update_status.unwrap().reason
}

#[test]
fn rollback_does_not_share_a_port_with_the_proxy() {
    let reason = fail_update(add_route, |world| world.create_service("db", 0, publish_http_port));
    assert!(reason.contains("cannot roll back: port 80 of service db"), "{reason}");
    let reason = fail_update(publish_http_port, |world| world.create_service("db", 0, add_route));
    assert!(reason.contains("cannot roll back: port 80 of service web"), "{reason}");
    let reason = fail_update(publish_http_port, |_| {});
    assert!(!reason.contains("cannot roll back"), "{reason}");
}

#[test]
fn rollback_does_not_restore_routes_without_an_ingress_network() {
    let reason = fail_update(add_route, |world| world.remove::<Network>("ingress"));
    assert!(reason.contains("require an ingress network"), "{reason}");
}

#[test]
fn first_route_keeps_the_task_but_a_mesh_port_replaces_it() {
    let mut world = world_with_service(1, one_by_one());
    let id = world.active_tasks("web")[0].id.clone();

    world.update_service("web", add_route);
    world.advance_secs(60);
    let tasks = world.tasks("web");
    assert_eq!(tasks.len(), 1);
    assert_eq!((&tasks[0].id, tasks[0].state()), (&id, TaskState::Running));
    let [attachment] = &tasks[0].networks[..] else { panic!("{:?}", tasks[0].networks) };
    assert_eq!(attachment.network_id, "ingress");
    assert!(attachment.dynamic && !attachment.address.is_empty());

    world.update_service("web", |spec| {
        let ports = vec![PortConfig { published: 8080, target: 80, ..PortConfig::default() }];
        spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
    });
    // The control API starts a new version for a change of the ports.
    world.edit::<Service>("web", |web| web.spec_version += 1);
    world.advance_secs(60);
    let task = world.active_tasks("web").pop().unwrap();
    assert_ne!(task.id, id);
    assert!(!task.networks[0].dynamic);
}
