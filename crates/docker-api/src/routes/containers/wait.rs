//! `POST /containers/{id}/wait`: waits for a container to exit and returns its exit code.

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures::stream;
use swarm_docker_types::container::{WaitError, WaitResponse};
use swarm_engine::WaitCondition;

use super::find;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::list::json_line;
use crate::query::Query;
use crate::route::Path;

/// Sends the response headers immediately, because clients block until they receive them.
pub async fn wait(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    let condition = match query.get("condition") {
        "" | "not-running" => WaitCondition::NotRunning,
        "next-exit" => WaitCondition::NextExit,
        "removed" => WaitCondition::Removed,
        other => return Err(Error::invalid(format!("invalid condition: \"{other}\""))),
    };

    // Start waiting now, so that an exit is not missed if the client reads the body later.
    let exit = api.engine().wait_for(&find(&api, &id)?.id, condition)?;
    let body = stream::once(async move {
        let status = exit.await;
        let error = status.error.map(|message| WaitError { message });
        json_line(&WaitResponse { status_code: status.code, error }, "\n")
    });
    Ok(([(CONTENT_TYPE, "application/json")], api.stream_body(body)).into_response())
}
