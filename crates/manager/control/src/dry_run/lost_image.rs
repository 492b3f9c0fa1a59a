//! Images that a simulated change makes unavailable, so that a new task would be rejected.

use swarm_api::stack::REGISTRY_NAME;
use swarm_api::{Node, NodeRole, Service, Task, TaskState};
use swarm_raft_store::View;
use swarm_reference::ImageRef;

/// Returns why `task`, which the simulation has assigned, could not get one of its images.
pub fn reason(before: &View, after: &View, task: &Task) -> Option<String> {
    for image in task.container()?.images() {
        let name = image.split_once('@').map_or(image, |(name, _)| name);

        let holders: Vec<&Node> = after.all::<Node>().filter(|n| n.has_image_copy(image)).collect();
        if let Some(holder) = holders.first()
            && holders.iter().all(|node| node.is_down())
        {
            return Some(format!("image {name} exists only on node {}", holder.hostname()));
        }

        if is_in_stopped_registry(after, image) && !has_pulled_copy(before, after, task, image) {
            return Some(format!(
                "image {name} is in the cluster registry, which would not be running, and no other \
                 node is known to have it"
            ));
        }
    }
    None
}

fn is_in_stopped_registry(view: &View, image: &str) -> bool {
    let registry = view.cluster().and_then(|cluster| cluster.registry.as_ref());
    let Some((registry, image)) = registry.zip(ImageRef::parse(image).ok()) else { return false };
    if !registry.hosts.contains(&image.registry) {
        return false;
    }

    let Some(service) = view.by_name::<Service>(REGISTRY_NAME) else { return true };
    !view.tasks_by_service(service.id()).any(|task| {
        task.should_run()
            && task.state() == TaskState::Running
            && view.node_of(task).is_some_and(|node| !node.is_down())
    })
}

/// Returns whether a remaining node has run the image, and would supply it to the node of `task`. A
/// worker supplies only images that are referenced by digest.
fn has_pulled_copy(before: &View, after: &View, task: &Task, image: &str) -> bool {
    for other in before.all::<Task>() {
        let has_run = other.state() == TaskState::Running || other.running_since.is_some();
        if has_run
            && other.container().is_some_and(|spec| spec.images().any(|used| used == image))
            && let Some(node) = after.node_of(other).filter(|node| !node.is_down())
            && (image.contains('@') || node.id == task.node_id || node.role() == NodeRole::Manager)
        {
            return true;
        }
    }
    false
}
