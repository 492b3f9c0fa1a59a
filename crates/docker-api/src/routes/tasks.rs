//! `/tasks`: current and past service tasks.

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse, Json, Response};
use futures::future::try_join;
use swarm_api::Task;
use swarm_client::call;
use swarm_docker_types::attachment::Networks;
use swarm_docker_types::submitted::TaskTemplates;
use swarm_docker_types::task::{self as json, parse_state};
use swarm_rpc::{GetNodeRequest, GetServiceRequest, GetTaskRequest, ListTasksRequest, LogSelector};
use swarm_spec::filter::FilterSet;
use swarm_spec::redact;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::list;
use crate::logs::{self, LogQuery};
use crate::query::Query;
use crate::route::Path;
use crate::routes::services::{fetch_networks, fetch_templates};
use crate::version::Version;

const FILTERS: &[&str] =
    &["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"];

/// `GET /tasks`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Response> {
    let filters = query.filters(FILTERS)?;
    let runtimes = filters.values("runtime");
    if !runtimes.is_empty() && !runtimes.iter().any(|runtime| runtime == "container") {
        return Ok(Json([(); 0]).into_response());
    }

    let request = list_request(&filters)?;
    let tasks = async { call!(api, list_tasks, request) };
    let (mut response, networks) = try_join(tasks, fetch_networks(&api)).await?;
    require_filtered_objects(&api, &filters).await?;

    for task in &mut response.tasks {
        redact::task(task, api.visibility());
    }
    let templates = fetch_templates(&api, &response.tasks).await?;
    Ok(list::response(response.tasks, move |task, buffer| {
        list::write_json(buffer, &to_json(&task, &networks, &templates))
    }))
}

/// Converts a task, with its spec as it was submitted.
fn to_json(task: &Task, networks: &Networks, templates: &TaskTemplates) -> json::Task {
    let converted = json::task(task, networks);
    json::Task { spec: templates.submitted_spec(task).or(converted.spec), ..converted }
}

/// Fails if a filter has the ID of a removed service or node. The managers still list their tasks,
/// but Docker clients rely on the error to detect the removal.
async fn require_filtered_objects(api: &Api, filters: &FilterSet) -> Result<()> {
    for service in filters.values("service") {
        call!(api, get_service, GetServiceRequest { service: service.clone() })?;
    }
    for node in filters.values("node") {
        call!(api, get_node, GetNodeRequest { node: node.clone() })?;
    }
    Ok(())
}

fn list_request(filters: &FilterSet) -> Result<ListTasksRequest> {
    let mut desired_states = Vec::new();
    for name in filters.values("desired-state") {
        let Some(state) = parse_state(&name.to_ascii_lowercase()) else {
            let message = format!("Invalid desired-state filter: '{name}': expected a task state");
            return Err(Error::invalid(message));
        };
        desired_states.push(i32::from(state));
    }

    Ok(ListTasksRequest {
        filters: Some(filters.to_object_filters()),
        service_ids: filters.values("service").to_vec(),
        node_ids: filters.values("node").to_vec(),
        desired_states,
        up_to_date: filters.values("_up-to-date").iter().any(|value| value == "true"),
        cursor: None,
    })
}

async fn find(api: &Api, reference: &str) -> Result<Task> {
    let request = GetTaskRequest { task: reference.to_owned() };
    let mut task = call!(api, get_task, request)?.task.unwrap_or_default();
    redact::task(&mut task, api.visibility());
    Ok(task)
}

/// `GET /tasks/{id}`
pub async fn inspect(State(api): State<Api>, Path(id): Path<String>) -> Result<Json<json::Task>> {
    let (task, networks) = try_join(find(&api, &id), fetch_networks(&api)).await?;
    let templates = fetch_templates(&api, std::slice::from_ref(&task)).await?;
    Ok(Json(to_json(&task, &networks, &templates)))
}

/// `GET /tasks/{id}/logs`
pub async fn read_logs(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    let params = LogQuery::parse(&query)?;
    let task = find(&api, &id).await?;
    let has_tty = task.container().is_some_and(|container| container.tty);
    let selector = LogSelector { task_ids: vec![task.id], ..LogSelector::default() };
    logs::task_logs(&api, selector, params, logs::LogFormat::new(has_tty, version)).await
}
