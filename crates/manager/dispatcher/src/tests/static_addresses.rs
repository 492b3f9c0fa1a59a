//! A static address is routed to one task, even while two tasks have it.

use swarm_api::IpamConfig;
use swarm_orchestrator::testing::{on_network, task_template};

use super::*;

fn routed_tasks(world: &World) -> Vec<String> {
    let endpoints = service_endpoints(&world.store.view(), &world.get_service("db"));
    endpoints.into_iter().flat_map(|e| e.backends).map(|backend| backend.task_id).collect()
}

#[test]
fn route_follows_updates_and_node_failures() {
    let mut world = World::unversioned(&["a", "b"]);
    world.create_network("net", |spec| {
        spec.ipam = vec![IpamConfig { subnet: "10.9.0.0/24".into(), ..IpamConfig::default() }];
    });
    world.create_service("db", 1, |spec| {
        on_network(spec, "net");
        task_template(spec).networks[0].ipv4_address = "10.9.0.2".into();
    });
    world.converge();

    let first = world.active_tasks("db").remove(0);
    world.set_image("db", "app:2");
    world.run_passes();
    assert_eq!(routed_tasks(&world), [first.id]);

    world.advance_secs(60);
    let lost = world.active_tasks("db").remove(0);
    world.set_node_state(&lost.node_id, NodeState::NodeDown);
    world.advance_secs(60);

    let moved = world.active_tasks("db").remove(0);
    world.set_node_state(&lost.node_id, NodeState::NodeReady);
    assert_eq!(routed_tasks(&world), [moved.id]);
}
