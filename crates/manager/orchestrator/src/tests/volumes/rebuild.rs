//! Replicas whose volumes have the node loss policy `rebuild`.

use super::*;

/// Returns a cluster with three members and two spare nodes, and the nodes of the members.
fn world_with_members() -> (World, [String; 3]) {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_service("db", 3, |spec| {
        add_mount(spec, "src=data-{{.Task.Slot}},volume-label=swarm.on-node-loss=rebuild");
        task_template(spec).placement.get_or_insert_default().max_replicas = 1;
    });
    world.converge();
    ["d", "e"].iter().for_each(|node| world.add_node(node));

    let owners = owners(&world);
    (world, owners)
}

fn owners(world: &World) -> [String; 3] {
    ["data-1", "data-2", "data-3"].map(|name| world.volume(name).node_id)
}

#[test]
fn member_is_rebuilt_on_another_node_after_five_minutes() {
    let (mut world, before) = world_with_members();
    world.set_node_state(&before[0], NodeState::NodeDown);
    world.advance_secs(290);
    assert_eq!(owners(&world), before);

    world.advance_secs(20);
    let volume = world.volume("data-1");
    assert!(["d", "e"].contains(&volume.node_id.as_str()), "{volume:?}");
    assert_eq!(volume.retained[0].node_id, before[0]);
    assert!(world.running_nodes("db").contains(&volume.node_id));
}

#[test]
fn members_wait_without_a_majority_and_for_a_planned_shutdown() {
    let (mut world, before) = world_with_members();
    world.edit::<Node>(&before[0], |node| node.description.as_mut().unwrap().shutting_down = true);
    before[..2].iter().for_each(|node| world.set_node_state(node, NodeState::NodeDown));
    world.advance_secs(3600);
    assert_eq!(owners(&world), before);

    world.set_node_state(&before[1], NodeState::NodeReady);
    world.advance_secs(3600);
    assert_eq!(owners(&world), before);
}

#[test]
fn member_keeps_its_volume_if_no_other_node_can_run_it() {
    let (mut world, before) = world_with_members();
    ["d", "e"].iter().for_each(|node| world.set_availability(node, NodeAvailability::Pause));
    world.set_node_state(&before[0], NodeState::NodeDown);
    world.advance_secs(3600);
    world.set_node_state(&before[0], NodeState::NodeReady);
    world.advance_secs(60);

    assert_eq!(owners(&world), before);
    assert_eq!(world.volume("data-1").abandoned_at, None);
    assert_eq!(world.running_nodes("db").len(), 3);
}
