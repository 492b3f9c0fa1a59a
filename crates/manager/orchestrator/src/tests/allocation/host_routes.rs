//! Tests for subnet allocation that avoids host routes.

use super::*;

fn set_host_routes(world: &World, node: &str, routes: &[&str]) {
    world.edit::<Node>(node, |n| {
        let description = n.description.get_or_insert_default();
        description.host_routes = routes.iter().map(|route| (*route).to_owned()).collect();
    });
}

#[test]
fn subnets_avoid_host_routes() {
    let mut world = World::new(&["a", "b"]);
    set_host_routes(&world, "a", &["10.0.0.128/25", "192.168.7.0/24"]);
    set_host_routes(&world, "b", &["10.0.1.0/24", "10.0.3.0/24"]);
    ["one", "two"].iter().for_each(|id| world.create_network(id, |_| {}));
    world.run_passes();
    let subnets = ["ingress", "one", "two"].map(|id| get_network(&world, id).subnet);
    assert_eq!(subnets, ["10.0.2.0/24", "10.0.4.0/24", "10.0.5.0/24"]);
    // A route added later does not affect existing subnets.
    set_host_routes(&world, "a", &["10.0.4.0/24"]);
    world.run_passes();
    assert_eq!(get_network(&world, "one").subnet, "10.0.4.0/24");
}

#[test]
fn catch_all_route_allocates_from_top_of_pool() {
    let mut world = World::new(&["a"]);
    set_host_routes(&world, "a", &["10.0.0.0/8"]);
    world.run_passes();
    assert_eq!(get_network(&world, "ingress").subnet, "10.255.255.0/24");
}

#[test]
fn ignores_host_routes_that_cover_entire_pool() {
    let mut world = World::new(&["a"]);
    set_host_routes(&world, "a", &["10.0.0.0/9", "10.128.0.0/9"]);
    world.create_network("app", |_| {});
    world.create_service("web", 1, |s| on_network(s, "app"));
    world.converge();
    assert_eq!(world.running_count("web"), 1);
    let subnets = ["ingress", "app"].map(|id| get_network(&world, id).subnet);
    assert_eq!(subnets, ["10.255.255.0/24", "10.255.254.0/24"]);
}

#[test]
fn allocation_waits_for_first_node_registration() {
    let mut world = World::new(&["a"]);
    world.set_node_state("a", NodeState::NodeUnknown);
    world.run_passes();
    assert_eq!(get_network(&world, "ingress").subnet, "");
    set_host_routes(&world, "a", &["10.0.0.0/16"]);
    world.set_node_state("a", NodeState::NodeReady);
    world.run_passes();
    assert_eq!(get_network(&world, "ingress").subnet, "10.1.0.0/24");
}
