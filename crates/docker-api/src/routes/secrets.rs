//! `/secrets`: sensitive data that only tasks can read.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_client::call;
use swarm_docker_types::header::Created;
use swarm_docker_types::secret::{Secret, SecretSpec, secret as to_json};
use swarm_rpc::{
    CreateSecretRequest, ErrorReason, GetSecretRequest, ListSecretsRequest, RemoveSecretRequest,
    UpdateSecretRequest,
};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::query::Query;
use crate::route::Path;

/// `GET /secrets`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<Vec<Secret>>> {
    let filters = query.filters(&["id", "label", "name", "names"])?;
    let list_filters = swarm_api::Filters {
        names: filters.values("names").to_vec(),
        ..filters.to_object_filters()
    };
    let response =
        call!(api, list_secrets, ListSecretsRequest { filters: Some(list_filters), cursor: None })?;
    Ok(Json(response.secrets.iter().map(to_json).collect()))
}

/// `POST /secrets/create`
pub async fn create(State(api): State<Api>, body: Fields) -> Result<(StatusCode, Json<Created>)> {
    let request = CreateSecretRequest { spec: Some(body.convert::<SecretSpec>()?) };
    let secret = call!(api, create_secret, request)
        .map_err(Error::with_rpc_code)?
        .secret
        .unwrap_or_default();
    Ok((StatusCode::CREATED, Json(Created { id: secret.id })))
}

/// `GET /secrets/{id}`
pub async fn inspect(State(api): State<Api>, Path(secret): Path<String>) -> Result<Json<Secret>> {
    let response = call!(api, get_secret, GetSecretRequest { secret })?;
    Ok(Json(to_json(&response.secret.unwrap_or_default())))
}

/// `POST /secrets/{id}/update`
pub async fn update(
    State(api): State<Api>,
    Path(secret_id): Path<String>,
    query: Query,
    body: Fields,
) -> Result<()> {
    let version = Some(query.object_version("secret")?);
    let request =
        UpdateSecretRequest { secret_id, version, spec: Some(body.convert::<SecretSpec>()?) };
    call!(api, update_secret, request).map_err(Error::with_rpc_code)?;
    Ok(())
}

/// `DELETE /secrets/{id}`
pub async fn remove(State(api): State<Api>, Path(secret): Path<String>) -> Result<StatusCode> {
    let request =
        |may_remove_stack| RemoveSecretRequest { secret: secret.clone(), may_remove_stack };
    let result = match call!(api, remove_secret, request(true)) {
        // During an upgrade, the leader may not know the field.
        Err(error) if error.reason == ErrorReason::VersionSkew => {
            call!(api, remove_secret, request(false))
        }
        result => result,
    };
    result.map_err(Error::with_removal_rpc_code)?;
    Ok(StatusCode::NO_CONTENT)
}
