//! `/configs`: configuration files that are mounted into task containers.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_client::call;
use swarm_docker_types::config::{Config, ConfigSpec, config as to_json};
use swarm_docker_types::header::Created;
use swarm_rpc::{
    CreateConfigRequest, ErrorReason, GetConfigRequest, ListConfigsRequest, RemoveConfigRequest,
    UpdateConfigRequest,
};
use swarm_spec::redact;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::query::Query;
use crate::route::Path;

/// `GET /configs`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<Vec<Config>>> {
    let filters = query.filters(&["id", "label", "name", "names"])?;
    let list_filters = swarm_api::Filters {
        names: filters.values("names").to_vec(),
        ..filters.to_object_filters()
    };
    let response =
        call!(api, list_configs, ListConfigsRequest { filters: Some(list_filters), cursor: None })?;
    Ok(Json(response.configs.into_iter().map(|config| to_response(&api, config)).collect()))
}

fn to_response(api: &Api, mut config: swarm_api::Config) -> Config {
    redact::config(&mut config, api.visibility());
    to_json(&config)
}

/// `POST /configs/create`
pub async fn create(State(api): State<Api>, body: Fields) -> Result<(StatusCode, Json<Created>)> {
    let request = CreateConfigRequest { spec: Some(body.convert::<ConfigSpec>()?) };
    let config = call!(api, create_config, request)
        .map_err(Error::with_rpc_code)?
        .config
        .unwrap_or_default();
    Ok((StatusCode::CREATED, Json(Created { id: config.id })))
}

/// `GET /configs/{id}`
pub async fn inspect(State(api): State<Api>, Path(config): Path<String>) -> Result<Json<Config>> {
    let response = call!(api, get_config, GetConfigRequest { config })?;
    Ok(Json(to_response(&api, response.config.unwrap_or_default())))
}

/// `POST /configs/{id}/update`
pub async fn update(
    State(api): State<Api>,
    Path(config_id): Path<String>,
    query: Query,
    body: Fields,
) -> Result<()> {
    let version = Some(query.object_version("config")?);
    let request =
        UpdateConfigRequest { config_id, version, spec: Some(body.convert::<ConfigSpec>()?) };
    call!(api, update_config, request).map_err(Error::with_rpc_code)?;
    Ok(())
}

/// `DELETE /configs/{id}`
pub async fn remove(State(api): State<Api>, Path(config): Path<String>) -> Result<StatusCode> {
    let request =
        |may_remove_stack| RemoveConfigRequest { config: config.clone(), may_remove_stack };
    let result = match call!(api, remove_config, request(true)) {
        // During an upgrade, the leader may not know the field.
        Err(error) if error.reason == ErrorReason::VersionSkew => {
            call!(api, remove_config, request(false))
        }
        result => result,
    };
    result.map_err(Error::with_removal_rpc_code)?;
    Ok(StatusCode::NO_CONTENT)
}
