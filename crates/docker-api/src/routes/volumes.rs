//! `/volumes`: volumes on this node.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use serde_json::{Value, json};
use swarm_api::{
    CreateVolumeRequest, ListVolumesRequest, RemoveVolumeRequest, Volume, mount, volume_credentials,
};
use swarm_docker_types::volume::{ANONYMOUS_LABEL, volume as to_json};
use tonic::{Code, Status};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::query::{BOOL_VALUES, Filters, Query, is_true};
use crate::route::Path;

/// Lists the volumes on this node.
pub async fn list_volumes(api: &Api) -> Result<Vec<Volume>> {
    let response = api.client().volumes().list_volumes(ListVolumesRequest {}).await?;
    let mut volumes = response.into_inner().volumes;
    if api.is_restricted() {
        for volume in &mut volumes {
            volume_credentials::redact_options(&mut volume.options);
        }
    }
    Ok(volumes)
}

/// `GET /volumes`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<Value>> {
    let filters = query.filters(&["dangling", "driver", "label", "name"])?;
    filters.validate(&[("dangling", BOOL_VALUES)])?;
    let mut volumes = list_volumes(&api).await?;
    let names = filters.patterns("name")?;
    volumes.retain(|volume| {
        let is_dangling = || api.engine().volumes().containers_using(&volume.name).is_empty();
        filters.match_any("dangling", |value| is_true(value) == is_dangling())
            && filters.match_any("driver", |driver| driver == volume.driver)
            && names.matches(&volume.name)
            && filters.match_labels("label", Some(&volume.labels))
    });
    let volumes: Vec<Value> = volumes.iter().map(to_json).collect();
    Ok(Json(json!({"Volumes": volumes, "Warnings": null})))
}

/// `GET /volumes/{id}`
pub async fn inspect(State(api): State<Api>, Path(name): Path<String>) -> Result<Json<Value>> {
    let volume = list_volumes(&api).await?.into_iter().find(|volume| volume.name == name);
    let not_found = || Error::not_found(format!("volume {name} not found"));
    Ok(Json(to_json(&volume.ok_or_else(not_found)?)))
}

fn parse_request(mut body: Fields) -> Result<CreateVolumeRequest> {
    body.reject_if_set("ClusterVolumeSpec")?;
    let driver = body.string("Driver")?;
    if !matches!(driver.as_str(), "" | "local") {
        return Err(Error::not_found(format!("plugin \"{driver}\" not found")));
    }
    let (mut name, mut labels) = (body.string("Name")?, body.string_map("Labels")?);
    if name.is_empty() {
        name = anonymous_name();
        labels.insert(ANONYMOUS_LABEL.into(), String::new());
    }
    let options = body.string_map("DriverOpts")?;
    mount::check_volume_options(&options).map_err(|error| Error::invalid(error.to_string()))?;
    Ok(CreateVolumeRequest { name, labels, options })
}

/// Generates a name of 64 hex digits, which Docker clients recognize as an anonymous volume.
fn anonymous_name() -> String {
    rand::random::<[u128; 2]>().map(|half| format!("{half:032x}")).concat()
}

/// `POST /volumes/create`
pub async fn create(State(api): State<Api>, body: Fields) -> Result<(StatusCode, Json<Value>)> {
    let response = api.client().volumes().create_volume(parse_request(body)?).await?;
    let volume = response.into_inner().volume.unwrap_or_default();
    Ok((StatusCode::CREATED, Json(to_json(&volume))))
}

/// `DELETE /volumes/{id}`
pub async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let request = RemoveVolumeRequest { name, force: query.flag("force") };
    api.client().volumes().remove_volume(request).await.map_err(to_api_error)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Maps "volume in use" to 409, as Docker does.
fn to_api_error(status: Status) -> Error {
    if status.code() == Code::FailedPrecondition {
        Error::new(StatusCode::CONFLICT, status.message())
    } else {
        status.into()
    }
}

/// Removes unused volumes. Named volumes are removed only with the `all` filter.
pub async fn prune(State(api): State<Api>, query: Query) -> Result<Json<Value>> {
    let filters = query.filters(&["all", "label", "label!"])?;
    let (mut removed, mut reclaimed) = (Vec::new(), 0_u64);
    for volume in
        list_volumes(&api).await?.into_iter().filter(|volume| should_prune(volume, &filters))
    {
        // Count the size as 0 if it cannot be measured.
        let size = api.engine().volumes().size(&volume.name).await.unwrap_or_default();
        let request = RemoveVolumeRequest { name: volume.name.clone(), force: false };
        match api.client().volumes().remove_volume(request).await {
            Ok(_) => {
                removed.push(volume.name);
                reclaimed = reclaimed.saturating_add(size);
            }
            // The volume is in use or was removed concurrently.
            Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::NotFound) => {}
            Err(status) => return Err(status.into()),
        }
    }
    Ok(Json(json!({"VolumesDeleted": removed, "SpaceReclaimed": reclaimed})))
}

fn should_prune(volume: &Volume, filters: &Filters) -> bool {
    let is_anonymous = volume.anonymous || volume.labels.contains_key(ANONYMOUS_LABEL);
    let include_named = filters.values("all").iter().any(|value| is_true(value));
    (include_named || is_anonymous) && filters.match_prune_labels(Some(&volume.labels))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Result<CreateVolumeRequest> {
        super::parse_request(Fields::parse(json.as_bytes()).unwrap())
    }

    #[test]
    fn anonymous_volume_gets_name_and_is_prunable() {
        let request = parse(r#"{"Labels":{"a":"b"}}"#).unwrap();
        assert!(
            request.name.len() == 64 && request.name.bytes().all(|byte| byte.is_ascii_hexdigit())
        );
        let volume =
            |request: CreateVolumeRequest| Volume { labels: request.labels, ..Volume::default() };
        let filters = |json: &str| {
            Query::from_pairs(&[("filters", json)]).filters(&["all", "label", "label!"]).unwrap()
        };
        let (unnamed, named) = (volume(request), volume(parse(r#"{"Name":"data"}"#).unwrap()));
        assert!(should_prune(&unnamed, &filters("")) && !should_prune(&named, &filters("")));
        assert!(should_prune(&named, &filters(r#"{"all":["true"]}"#)));
        assert!(!should_prune(&unnamed, &filters(r#"{"label!":["a=b"]}"#)));
    }

    #[test]
    fn rejects_unknown_driver_and_invalid_options() {
        assert_eq!(parse(r#"{"Name":"data","Driver":"nfs"}"#).unwrap_err().status, 404);
        assert_eq!(parse(r#"{"Name":"data","DriverOpts":{"size":"1"}}"#).unwrap_err().status, 400);
    }
}
