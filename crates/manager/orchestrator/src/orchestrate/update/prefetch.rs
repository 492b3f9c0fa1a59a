//! Selects the nodes that fetch the images of a rolling update before their tasks are replaced, so
//! that the pulls overlap instead of adding up.
//!
//! The request is stored in `Task.prefetch_images` of one outdated task per node. That node already
//! has the registry credentials of the service, and the task authorizes its transfers from other
//! nodes. Nothing waits for a prefetch, and its result is not reported.

use std::collections::BTreeSet;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{ImagePrefetch, Node, NodeAvailability, Service, Task, UpdateState, stack};

use crate::pass::Pass;
use crate::slot::node_condition::NodeCondition;
use crate::slot::tasks_by_slot;
use crate::slot::up_to_date::meets_constraints;

/// Maximum number of nodes that are ahead of an update. Limits the load on the registry, and the
/// transfers that are wasted if the update fails.
const MAX_NODES: usize = 10;

/// Requests prefetches from the nodes of the next slots, and withdraws the obsolete requests.
pub(crate) fn reconcile(pass: &mut Pass<'_>, service: &Service) {
    let images = images_to_prefetch(service);

    // A request outlives the creation of the replacement, because its transfer may be in progress.
    let mut obsolete = Vec::new();
    for task in pass.tasks_of_service(service.id()) {
        if task.should_run()
            && !task.prefetch_images.is_empty()
            && (task.prefetch_images != images || !may_prefetch(pass, service, task))
        {
            obsolete.push(task.id().to_owned());
        }
    }
    for id in &obsolete {
        pass.edit_task(id, |task| task.prefetch_images.clear());
    }

    if images.is_empty() {
        return;
    }
    for id in &select_tasks(pass, service, &images) {
        pass.edit_task(id, |task| task.prefetch_images.clone_from(&images));
    }
}

/// Returns the images of the update in progress, if any. An image without a digest is omitted,
/// because its tag could move before the task is replaced.
fn images_to_prefetch(service: &Service) -> Vec<ImagePrefetch> {
    // The version under test of a canary release may never be promoted.
    let is_replacing_tasks = service.canary.is_none()
        && matches!(service.update_state(), UpdateState::Updating | UpdateState::RollbackStarted);
    let container = service.container();
    let Some(container) = container.filter(|_| is_replacing_tasks) else { return Vec::new() };

    let mut images = Vec::new();
    for reference in container.images().filter(|reference| reference.contains('@')) {
        images.push(ImagePrefetch {
            reference: reference.to_owned(),
            access: service.image_access_for(reference).into(),
            pull_policy: container.pull_policy,
        });
    }
    images
}

/// Returns the tasks that get a new request, in the order in which their slots are updated.
fn select_tasks(pass: &Pass<'_>, service: &Service, images: &[ImagePrefetch]) -> Vec<IdBuf<Task>> {
    let active_tasks = || pass.tasks_of_service(service.id()).filter(|task| task.should_run());

    let updated = active_tasks().filter(|task| uses_all(task, images));
    let updated_nodes: BTreeSet<&Id<Node>> = updated.filter_map(Task::node_id).collect();
    let requested = active_tasks().filter(|task| !task.prefetch_images.is_empty());
    let mut prefetching_nodes: BTreeSet<&Id<Node>> = requested.filter_map(Task::node_id).collect();
    prefetching_nodes.retain(|id| !updated_nodes.contains(id));

    let mut selected = Vec::new();
    for tasks in tasks_by_slot(pass, service.id()).into_values() {
        if prefetching_nodes.len() >= MAX_NODES {
            break;
        }

        // The replacement exists, and the scheduler decides which node needs the images.
        if tasks.iter().any(|task| task.should_run() && uses_all(task, images)) {
            continue;
        }
        for task in tasks {
            if let Some(node_id) = task.node_id()
                && !updated_nodes.contains(node_id)
                && may_prefetch(pass, service, task)
                && prefetching_nodes.insert(node_id)
            {
                selected.push(task.id().to_owned());
            }
        }
    }
    selected
}

fn uses_all(task: &Task, images: &[ImagePrefetch]) -> bool {
    images.iter().all(|image| task.image_access_for(&image.reference).is_some())
}

/// Returns whether the task's node could get a task with the current spec. Any other node must not
/// learn of the images: an update may be moving the service away from it.
fn may_prefetch(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    let (Some(node), Some(spec)) = (pass.node_of(task), service.task_spec()) else { return false };

    // Nodes apply the image restrictions of the stack in which the task was created.
    let is_same_stack =
        stack::namespace(task.service_annotations.as_ref()) == stack::stack_of(service);

    // The policy of a stack has already evicted the tasks from the nodes that it excludes.
    task.should_run()
        && task.occupies_node()
        && is_same_stack
        && NodeCondition::for_task(pass, task) == NodeCondition::Healthy
        && node.availability() == NodeAvailability::Active
        && meets_constraints(node, spec)
}
