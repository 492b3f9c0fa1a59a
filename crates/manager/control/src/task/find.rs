//! Resolves tasks by ID, name or container name.

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{Node, Service, Task, TaskState};
use swarm_raft_store::{ResolveError, View};

/// Resolves `reference` to a service (by name or ID) or to a task (by ID or a name such as
/// `web.1`). A task is returned together with its service.
pub fn service_or_task<'v>(
    view: &'v View,
    reference: &str,
) -> Result<(&'v Service, Option<&'v Task>), ApiError> {
    match find_service_or_task(view, reference) {
        Ok(Some(found)) => Ok(found),
        Ok(None) | Err(ResolveError::NotFound { .. }) => {
            Err(ApiError::NotFound(format!("no such task or service: {reference}")))
        }
        Err(error) => Err(error.into()),
    }
}

fn find_service_or_task<'v>(
    view: &'v View,
    reference: &str,
) -> Result<Option<(&'v Service, Option<&'v Task>)>, ResolveError> {
    if let Some((service, slot)) = reference.split_once('.') {
        let service = view.resolve::<Service>(service)?;

        // A slot also has the tasks that were replaced. Prefer a live task, then a running one, then
        // the newest.
        let task = view
            .tasks_by_service(service.id())
            .filter(|task| is_in_slot(view, task, slot))
            .max_by_key(|task| {
                (is_live(task), is_serving(view, task), task.created_index(), &task.id)
            });
        return Ok(task.map(|task| (service, Some(task))));
    }

    match view.resolve::<Service>(reference) {
        Ok(service) => Ok(Some((service, None))),
        Err(error @ ResolveError::Ambiguous { .. }) => Err(error),
        Err(_) => {
            let task = view.resolve::<Task>(reference)?;
            // The tasks of a removed service are about to be removed too.
            let service = view.get::<Service>(task.service_id());
            Ok(service.map(|service| (service, Some(task))))
        }
    }
}

/// Returns whether the task is live and running on a node that is not down.
fn is_serving(view: &View, task: &Task) -> bool {
    is_live(task)
        && task.state() == TaskState::Running
        && view.node_of(task).is_some_and(|node| !node.is_down())
}

/// Returns whether `slot` is the task's slot number or, for a global task, its node's ID or
/// hostname.
fn is_in_slot(view: &View, task: &Task, slot: &str) -> bool {
    let is_global = task.slot == 0;
    if is_global {
        task.node_id == slot || owns_hostname(view, task, slot)
    } else {
        slot.parse() == Ok(task.slot)
    }
}

/// Returns whether `hostname` refers to the task's node. A node that reports another node's
/// hostname does not own it.
fn owns_hostname(view: &View, task: &Task, hostname: &str) -> bool {
    view.node_of(task)
        .is_some_and(|node| node.hostname() == hostname && !node.has_hostname_conflict())
}

/// Finds a task by its container name, such as `web.1.ID`.
pub fn by_container_name<'v>(view: &'v View, name: &str) -> Option<&'v Task> {
    let (_, task_id) = name.rsplit_once('.')?;
    view.get::<Task>(Id::new(task_id))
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
pub fn hostname(view: &View, node_id: &Id<Node>) -> String {
    view.get::<Node>(node_id).map_or(node_id.as_str(), Node::hostname).to_owned()
}

/// Like [`hostname`] for the task's node. The text is empty if the task has no node.
pub fn task_hostname(view: &View, task: &Task) -> String {
    task.node_id().map(|node_id| hostname(view, node_id)).unwrap_or_default()
}
