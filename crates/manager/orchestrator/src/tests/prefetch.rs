//! Requests to fetch the images of a rolling update in advance.

use swarm_api::{ImageAccess, Placement};

use super::updates::one_by_one;
use super::*;

const IMAGE: &str = "app:2@sha256:a";

/// Returns a cluster with the global service `web`, whose updates pause after each task.
fn world_with_global_service(nodes: &[&str]) -> World {
    let mut world = World::new(nodes);
    world.create_service("web", 0, |spec| {
        as_global(spec);
        set_update_config(spec, UpdateConfig { delay: seconds(100), ..one_by_one() });
    });
    world.converge();
    world
}

/// Returns the sorted nodes of the active tasks that have a request for `image`.
fn prefetching_nodes(world: &World, image: &str) -> Vec<String> {
    let mut tasks = world.active_tasks("web");
    tasks.retain(|task| task.image_prefetch(image).is_some());

    let mut nodes: Vec<String> = tasks.into_iter().map(|task| task.node_id).collect();
    nodes.sort();
    nodes
}

#[test]
fn next_ten_nodes_prefetch() {
    let nodes = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m"];
    let mut world = world_with_global_service(&nodes);
    world.set_image("web", IMAGE);
    world.run_pass();
    assert_eq!(prefetching_nodes(&world, IMAGE), nodes[1..11]);

    world.advance_secs(150);
    assert_eq!(prefetching_nodes(&world, IMAGE), nodes[2..12]);

    world.advance_secs(2000);
    assert_eq!(world.update_state("web"), UpdateState::UpdateCompleted);
    assert!(prefetching_nodes(&world, IMAGE).is_empty());
}

#[test]
fn each_node_gets_one_request_with_the_restriction_of_the_new_image() {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_service("web", 9, |_| {});
    world.converge();
    world.set_image("web", IMAGE);
    world.edit::<Service>("web", |service| {
        service.image_access.insert(IMAGE.into(), ImageAccess::Registry.into());
    });
    world.run_passes();

    assert_eq!(prefetching_nodes(&world, IMAGE), ["a", "b", "c"]);
    for prefetch in world.tasks("web").iter().flat_map(|task| &task.prefetch_images) {
        assert_eq!(prefetch.access(), ImageAccess::Registry);
    }
}

#[test]
fn node_that_cannot_get_the_new_task_learns_nothing() {
    let mut world = World::new(&["a", "b", "c"]);
    world.create_service("web", 6, |_| {});
    world.converge();
    world.set_availability("b", NodeAvailability::Pause);
    world.update_service("web", |spec| {
        let constraints = vec!["node.id!=c".to_owned()];
        task_template(spec).placement = Some(Placement { constraints, ..Placement::default() });
        task_template(spec).container.as_mut().unwrap().image = IMAGE.into();
    });
    world.run_passes();

    assert_eq!(prefetching_nodes(&world, IMAGE), ["a"]);
}

#[test]
fn requests_end_with_their_update() {
    let mut world = world_with_global_service(&["a", "b", "c"]);
    world.set_image("web", IMAGE);
    world.converge();
    assert_eq!(prefetching_nodes(&world, IMAGE), ["b", "c"]);

    // A tag is not prefetched.
    world.set_image("web", "app:3");
    world.converge();
    assert!(world.active_tasks("web").iter().all(|task| task.prefetch_images.is_empty()));

    let failing = "bad:1@sha256:b";
    world.set_image("web", failing);
    world.run_passes();
    assert_eq!(prefetching_nodes(&world, failing), ["b", "c"]);
    world.advance_secs(60);
    assert_eq!(world.update_state("web"), UpdateState::UpdatePaused);
    assert!(prefetching_nodes(&world, failing).is_empty());
}
