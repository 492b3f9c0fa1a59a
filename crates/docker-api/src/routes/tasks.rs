//! `/tasks`: what runs for services, and what ran.

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use axum::{Extension, Router};
use futures::future::try_join;
use serde_json::{Value, json};
use swarm_api::volume_credentials::redact_task;
use swarm_api::{GetTaskRequest, ListTasksRequest, LogSelector, Task};
use swarm_client::ask;
use swarm_docker_json::task::{parse_state, task as shown};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::list;
use crate::logs::{self, Wanted};
use crate::query::{Filters, Query};
use crate::routes::services::networks;
use crate::version::Version;

const FILTERS: &[&str] =
    &["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"];

/// The calls of this module.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/tasks", get(list))
        .route("/tasks/{id}", get(inspect))
        .route("/tasks/{id}/logs", get(read_logs))
}

async fn list(State(api): State<Api>, query: Query) -> Result<Response> {
    let filters = query.filters(FILTERS)?;
    let runtimes = filters.of("runtime");
    if !runtimes.is_empty() && !runtimes.iter().any(|runtime| runtime == "container") {
        return Ok(Json(json!([])).into_response());
    }
    let request = request(&filters)?;
    let tasks = async { ask!(api, list_tasks, request) };
    let (mut answer, networks) = try_join(tasks, networks(&api)).await?;
    if api.is_restricted() {
        answer.tasks.iter_mut().for_each(redact_task);
    }
    Ok(list::of(answer.tasks, move |task, text| list::write(text, &shown(&task, &networks))))
}

fn request(filters: &Filters) -> Result<ListTasksRequest> {
    let state = |name: &String| {
        let state = parse_state(&name.to_ascii_lowercase());
        let state = state.ok_or_else(|| {
            Error::invalid(format!("invalid desired-state filter '{name}': want a task's state"))
        });
        state.map(i32::from)
    };
    Ok(ListTasksRequest {
        filters: Some(filters.of_objects()),
        service_ids: filters.of("service").to_vec(),
        node_ids: filters.of("node").to_vec(),
        desired_states: filters.of("desired-state").iter().map(state).collect::<Result<_>>()?,
        up_to_date: filters.of("_up-to-date").iter().any(|value| value == "true"),
    })
}

async fn find(api: &Api, reference: &str) -> Result<Task> {
    let request = GetTaskRequest { task: reference.to_owned() };
    let mut task = ask!(api, get_task, request)?.task.unwrap_or_default();
    if api.is_restricted() {
        redact_task(&mut task);
    }
    Ok(task)
}

async fn inspect(State(api): State<Api>, Path(id): Path<String>) -> Result<Json<Value>> {
    let (task, networks) = try_join(find(&api, &id), networks(&api)).await?;
    Ok(Json(shown(&task, &networks)))
}

async fn read_logs(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    let wanted = Wanted::read(&query)?;
    let task = find(&api, &id).await?;
    let has_terminal = task.container().is_some_and(|container| container.tty);
    let selector = LogSelector { task_ids: vec![task.id], ..LogSelector::default() };
    logs::of_tasks(&api, selector, wanted, logs::Form::new(has_terminal, version)).await
}
