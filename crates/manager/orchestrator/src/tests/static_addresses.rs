//! Tests for the reservation of static addresses and their handover between tasks.

use swarm_api::IpamConfig;

use super::*;

/// The address that the allocator would otherwise assign first.
const FIRST: &str = "10.9.0.2";

fn with_address(address: &'static str) -> impl Fn(&mut ServiceSpec) {
    move |spec| {
        task_template(spec).networks.clear();
        on_network(spec, "net");
        task_template(spec).networks[0].ipv4_address = address.into();
    }
}

fn cluster() -> World {
    let world = World::new(&["a", "b"]);
    world.create_network("net", |spec| {
        spec.ipam = vec![IpamConfig { subnet: "10.9.0.0/24".into(), ..IpamConfig::default() }];
    });
    world
}

/// Returns the only task of the service that is meant to run, and checks that it runs with
/// `address`.
fn running_with(world: &World, service: &str, address: &str) -> Task {
    let [task] = <[Task; 1]>::try_from(world.active_tasks(service)).unwrap();
    assert_eq!((task.state(), task.networks[0].address.as_str()), (TaskState::Running, address));
    task
}

#[test]
fn address_is_reserved_without_a_task() {
    let mut world = cluster();
    world.create_service("app", 5, |spec| on_network(spec, "net"));
    world.create_service("db", 0, with_address(FIRST));
    world.converge();
    world.update_service("db", |spec| assert!(spec.set_replicas(1)));
    world.converge();
    running_with(&world, "db", FIRST);
    assert!(world.get_service("db").endpoint.unwrap().virtual_ips.is_empty());
}

#[test]
fn address_follows_updates_crashes_and_node_failures() {
    let mut world = cluster();
    world.create_service("db", 1, with_address(FIRST));
    world.converge();
    running_with(&world, "db", FIRST);
    world.set_image("db", "app:2");
    world.run_passes();
    assert!(world.active_tasks("db").iter().all(Task::occupies_node));
    world.advance_secs(60);
    world.report_state(&running_with(&world, "db", FIRST).id, TaskState::Failed);
    world.advance_secs(60);
    let lost = running_with(&world, "db", FIRST);
    world.set_node_state(&lost.node_id, NodeState::NodeDown);
    world.advance_secs(60);
    running_with(&world, "db", FIRST);
}

#[test]
fn services_can_swap_addresses() {
    let mut world = cluster();
    world.create_service("one", 1, with_address(FIRST));
    world.create_service("two", 1, with_address("10.9.0.3"));
    world.converge();
    world.update_service("one", with_address("10.9.0.3"));
    world.update_service("two", with_address(FIRST));
    world.advance_secs(60);
    running_with(&world, "one", "10.9.0.3");
    running_with(&world, "two", FIRST);
}

#[test]
fn new_service_waits_for_the_task_of_a_removed_one() {
    let mut world = cluster();
    world.create_service("old", 1, with_address(FIRST));
    world.converge();
    world.remove::<Service>("old");
    world.create_service("new", 1, with_address(FIRST));
    world.run_passes();
    let message = world.tasks("new")[0].status.clone().unwrap().message;
    assert_eq!(message, "waiting for address 10.9.0.2 of network net to be free");
    world.converge();
    running_with(&world, "new", FIRST);
}
