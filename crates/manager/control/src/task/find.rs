//! Resolves tasks by ID, name or container name.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Node, Service, Task};
use swarm_raft_store::{ResolveError, View};

/// Resolves `reference` to a service (by name or ID) or to a task (by ID or a name such as `web.1`).
pub fn service_or_task<'v>(
    view: &'v View,
    reference: &str,
) -> Result<(&'v Service, Option<&'v Task>), ApiError> {
    let not_found = || ApiError::NotFound(format!("no such task or service: {reference}"));
    let map_error = |error| match error {
        ResolveError::NotFound { .. } => not_found(),
        error => error.into(),
    };
    if let Some((service, slot)) = reference.split_once('.') {
        let service = view.resolve::<Service>(service).map_err(map_error)?;
        let in_slot = |t: &&Task| match slot.parse::<u64>() {
            Ok(number) if t.slot != 0 => t.slot == number,
            _ => t.slot == 0 && (t.node_id == slot || owns_hostname(view, &t.node_id, slot)),
        };
        let sort_key = |t: &&Task| (is_live(t), t.created_index(), t.id.clone());
        let task = view.tasks_by_service(&service.id).filter(in_slot).max_by_key(sort_key);
        return Ok((service, Some(task.ok_or_else(not_found)?)));
    }
    match view.resolve::<Service>(reference) {
        Ok(service) => Ok((service, None)),
        Err(error @ ResolveError::Ambiguous { .. }) => Err(error.into()),
        Err(_) => {
            let task = view.resolve::<Task>(reference).map_err(map_error)?;
            // The tasks of a removed service are about to be removed too.
            let service = view.get::<Service>(&task.service_id).ok_or_else(not_found)?;
            Ok((service, Some(task)))
        }
    }
}

/// Returns whether `hostname` refers to this node. A node that reports another node's hostname does not own it.
fn owns_hostname(view: &View, node_id: &str, hostname: &str) -> bool {
    view.get::<Node>(node_id)
        .is_some_and(|n| n.hostname() == hostname && !n.has_hostname_conflict())
}

/// Finds a task by its container name, such as `web.1.ID`.
pub fn by_container_name<'v>(view: &'v View, name: &str) -> Option<&'v Task> {
    view.get::<Task>(name.rsplit_once('.')?.1)
}

/// Resolves a task by ID, name (`web.1`) or container name (`web.1.ID`).
pub fn task<'v>(view: &'v View, reference: &str) -> Result<&'v Task, ApiError> {
    if let Some(task) = by_container_name(view, reference) {
        return Ok(task);
    }
    match service_or_task(view, reference)? {
        (_, Some(task)) => Ok(task),
        (service, None) => Err(ApiError::Invalid(format!(
            "{0} is a service: specify one of its tasks, or update all of them with 'swarmctl \
             service update --network-add NETWORK {0}'",
            service.name()
        ))),
    }
}

/// Returns whether the task should be running or is a completed job task.
pub fn is_live(task: &Task) -> bool {
    task.should_run() && (!task.is_terminal() || task.is_completed_job_task())
}

/// Returns the node's hostname, or its ID if the node no longer exists.
pub fn hostname(view: &View, node_id: &str) -> String {
    view.get::<Node>(node_id).map_or(node_id, Node::hostname).to_owned()
}
