//! Task handlers. Clients can list tasks and connect them to networks; the orchestrator manages all
//! other task state.

pub mod connect;
pub mod find;
mod rpc;

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::id::IdBuf;
use swarm_api::object::Stored;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;
use swarm_spec::filter::ObjectFilter;

use crate::context::ControlContext;
use crate::filter;
use crate::page::Page;

pub async fn list(
    context: &ControlContext,
    request: ListTasksRequest,
) -> Result<ListTasksResponse, ApiError> {
    let filter = filter::compile(request.filters.as_ref())?;
    let states: BTreeSet<i32> = request.desired_states.iter().copied().collect();
    let page = Page::start(context, request.cursor.as_deref()).await?;
    let view = page.view();
    let services = resolve_ids::<Service>(view, &request.service_ids)?;
    let nodes = resolve_ids::<Node>(view, &request.node_ids)?;

    // Clients poll by service or node several times per second, so use the indexes instead of
    // scanning all tasks.
    let candidates: Box<dyn Iterator<Item = &Task>> = if !services.is_empty() {
        Box::new(page.remaining_of(services.iter().flat_map(|id| view.tasks_by_service(id))))
    } else if !nodes.is_empty() {
        Box::new(page.remaining_of(nodes.iter().flat_map(|id| view.tasks_by_node(id))))
    } else {
        Box::new(page.remaining::<Task>())
    };

    let tasks = candidates.filter(|task| {
        (nodes.is_empty() || task.node_id().is_some_and(|id| nodes.contains(id)))
            && (states.is_empty() || states.contains(&task.desired_state))
            && (!request.up_to_date || is_up_to_date(view, task))
            && matches_filter(&filter, task)
    });
    let (tasks, info) = page.fill(tasks.cloned());
    Ok(ListTasksResponse { tasks, page: info })
}

/// Returns whether the task matches `filter`. Tasks inherit their service's labels.
fn matches_filter(filter: &ObjectFilter<'_>, task: &Task) -> bool {
    if filter.is_empty() {
        return true;
    }
    let names = [task.slot_name(), task.full_name()];
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let labels = task.service_annotations.as_ref().map(|annotations| &annotations.labels);
    filter.matches_fields(&task.id, &names, labels)
}

pub async fn get(
    context: &ControlContext,
    request: GetTaskRequest,
) -> Result<GetTaskResponse, ApiError> {
    let view = context.view().await?;
    // A name such as `web.1` contains a dot, and an ID never does.
    let task = if request.task.contains('.') {
        find::task(&view, &request.task)?
    } else {
        view.resolve::<Task>(&request.task)?
    };
    Ok(GetTaskResponse { task: Some(task.clone()) })
}

/// Resolves names to IDs. The full ID of a removed object is accepted because its tasks may still
/// exist.
fn resolve_ids<T: Stored>(
    view: &View,
    references: &[String],
) -> Result<BTreeSet<IdBuf<T>>, ApiError> {
    filter::check_count(&format!("{} references", T::NOUN), references.len(), filter::MAX_VALUES)?;

    let mut ids = BTreeSet::new();
    for reference in references {
        let id = match view.resolve::<T>(reference) {
            Ok(object) => object.id().to_owned(),
            Err(_) if reference.len() == id::ID_LEN => IdBuf::new(reference),
            Err(error) => return Err(error.into()),
        };
        ids.insert(id);
    }
    Ok(ids)
}

fn is_up_to_date(view: &View, task: &Task) -> bool {
    let service = view.get::<Service>(task.service_id());

    // The Docker CLI reports success once the counted tasks have run for five seconds, so a task
    // counts only when the check for its new ports or routes has a result. The state of the update
    // then shows a failure.
    if task.is_being_rechecked() && !task.is_late() {
        return false;
    }

    // Docker clients count the up-to-date tasks to see whether an update is complete. Canary tasks
    // run the new spec but replace nothing, so they must not be counted.
    !task.canary && service.is_some_and(|service| service.is_current_task(task))
}
