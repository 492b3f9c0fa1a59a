//! `/support-bundle`: diagnostic data for `swarmctl support-bundle`. The daemon collects it.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_docker_types::support::{Report, Section};

use crate::api::Api;
use crate::error::{Error, Result};

/// `POST /support-bundle/node`
pub async fn node(State(api): State<Api>) -> Result<Json<Report>> {
    collect(&api, Section::Node).await
}

/// `POST /support-bundle/cluster`
pub async fn cluster(State(api): State<Api>) -> Result<Json<Report>> {
    collect(&api, Section::Cluster).await
}

async fn collect(api: &Api, section: Section) -> Result<Json<Report>> {
    let report = (api.system_info().collect_support)(section).await;
    report
        .map(Json)
        .map_err(|error| Error::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}
