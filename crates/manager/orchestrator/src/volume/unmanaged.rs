//! Data that exists before its volume is managed: that of running or earlier tasks, and of volumes
//! in the inventories of the nodes.

use std::cmp::Reverse;

use swarm_api::{Node, Service, Task, TaskSpec};
use swarm_scheduler::matches_placement;

use crate::pass::Pass;
use crate::slot::bound_copy::mounted_names;
use crate::slot::was_prepared;

/// Returns whether a managed volume can be created for `name`. It cannot if a node reports an
/// external volume of that name, because nodes do not store the data of such a volume.
pub(crate) fn can_manage(pass: &Pass<'_>, spec: &TaskSpec, name: &str) -> bool {
    // Only nodes on which the task can run count. Otherwise any worker could report an external
    // volume, and thereby disable the volume's protection and backups.
    let mut copies = pass.local_volumes(name).into_iter();
    !copies.any(|(node, local)| local.external && matches_placement(node, spec))
}

/// Returns the node with the unmanaged data that the slot should use as the volume `name`.
pub(crate) fn data_node<'d>(
    pass: &'d Pass<'_>,
    service: &Service,
    spec: &TaskSpec,
    slot: u64,
    name: &str,
) -> Option<&'d Node> {
    let users = pass.tasks_of_service(service.id()).filter(|task| {
        task.slot == slot && used_unmanaged(service, task, name) && pass.node_of(task).is_some()
    });

    // A task that was only prepared has created an empty volume, so prefer one that has run.
    match users.max_by_key(|task| (task.running_since.is_some(), pass.creation_order(task))) {
        Some(latest) => pass.node_of(latest),
        None => inventory_node(pass, spec, name),
    }
}

/// Returns whether the service has used, or can run on a node with, an unmanaged volume `name`.
pub(crate) fn has_unmanaged_data(
    pass: &Pass<'_>,
    service: &Service,
    spec: &TaskSpec,
    name: &str,
) -> bool {
    pass.tasks_of_service(service.id()).any(|task| used_unmanaged(service, task, name))
        || inventory_node(pass, spec, name).is_some()
}

/// Returns whether the task has mounted the volume `name` without being bound to it.
fn used_unmanaged(service: &Service, task: &Task, name: &str) -> bool {
    (was_prepared(task) || task.running_since.is_some())
        && task.volumes.iter().all(|binding| binding.name != name)
        && mounted_names(service, task).any(|mounted| mounted == name)
}

/// Returns the node with the largest unmanaged volume `name` among those that `spec` allows,
/// preferring available nodes.
fn inventory_node<'d>(pass: &'d Pass<'_>, spec: &TaskSpec, name: &str) -> Option<&'d Node> {
    let candidates = pass.local_volumes(name).into_iter().filter(|(node, local)| {
        let is_managed =
            local.volume_id().is_some_and(|id| pass.view.get_including_deleted(id).is_some());
        !local.external && !is_managed && matches_placement(node, spec)
    });
    // `false` sorts first, so an available node wins over a larger volume.
    let best =
        candidates.min_by_key(|(node, local)| (!node.is_available(), Reverse(local.size_bytes)));
    best.map(|(node, _)| node)
}
