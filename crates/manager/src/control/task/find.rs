//! Finds the task that a user means: by its id, by its name or by that of its container.

use swarm_api::object::Stored;
use swarm_api::{Node, Service, Task};
use swarm_raft_store::{ResolveError, View};

use crate::error::ApiError;

/// What `reference` means: a service by its name or id, or a task of it by its name, as `web.1`, or its id.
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
        let task = view.tasks_of_service(&service.id).filter(in_slot).max_by_key(sort_key);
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

/// Whether `hostname` refers to this node. A node that reports another node's hostname does not own it.
fn owns_hostname(view: &View, node_id: &str, hostname: &str) -> bool {
    view.get::<Node>(node_id)
        .is_some_and(|n| n.hostname() == hostname && !n.has_hostname_conflict())
}

/// The task whose container has this name, such as `web.1.ID`.
pub fn by_container_name<'v>(view: &'v View, name: &str) -> Option<&'v Task> {
    view.get::<Task>(name.rsplit_once('.')?.1)
}

/// A task by its id, by its name, as `web.1`, or by that of its container, as `web.1.ID`.
pub fn task<'v>(view: &'v View, reference: &str) -> Result<&'v Task, ApiError> {
    if let Some(task) = by_container_name(view, reference) {
        return Ok(task);
    }
    match service_or_task(view, reference)? {
        (_, Some(task)) => Ok(task),
        (service, None) => Err(ApiError::Invalid(format!(
            "{0} is a service: name one of its tasks, or change the networks of all of them with \
             'swarmctl service update --network-add NETWORK {0}'",
            service.name()
        ))),
    }
}

/// Whether the task is meant to run, or is a job's that has done its work.
pub fn is_live(task: &Task) -> bool {
    task.should_run() && (!task.is_terminal() || task.has_finished_job())
}

/// The hostname of the node; its id if there is no such node any more.
pub fn hostname(view: &View, node_id: &str) -> String {
    view.get::<Node>(node_id).map_or(node_id, Node::hostname).to_owned()
}
