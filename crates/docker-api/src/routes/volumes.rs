//! `/volumes`: volumes on this node.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_api::filter::{BOOL_VALUES, FilterSet, is_true};
use swarm_api::time::from_nanos;
use swarm_api::{mount, name, volume_credentials};
use swarm_docker_types::time::rfc3339;
use swarm_docker_types::volume::{
    ANONYMOUS_LABEL, Volume, VolumeCreate, VolumeList, VolumesPruned,
};
use swarm_engine::{EngineError, volume};

use crate::api::Api;
use crate::audit::AuditHandle;
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::query::Query;
use crate::route::Path;

/// Name of the only volume driver.
const DRIVER: &str = "local";

/// Lists the volumes on this node.
pub async fn list_volumes(api: &Api) -> Result<Vec<Volume>> {
    let volumes = api.engine().volumes().list().await?;
    Ok(volumes.into_iter().map(|volume| to_response(api, volume)).collect())
}

/// Converts a volume to Docker's format. Credentials in its options are redacted for restricted callers.
fn to_response(api: &Api, mut volume: volume::Volume) -> Volume {
    if api.is_restricted() {
        volume_credentials::redact_options(&mut volume.options);
    }
    if volume.anonymous {
        volume.labels.insert(ANONYMOUS_LABEL.into(), String::new());
    }
    let non_empty = |map: BTreeMap<String, String>| Some(map).filter(|map| !map.is_empty());
    let created_at = from_nanos(i64::try_from(volume.created_at).unwrap_or(i64::MAX));
    Volume {
        created_at: rfc3339(Some(&created_at)),
        driver: DRIVER.to_owned(),
        labels: non_empty(volume.labels),
        mountpoint: volume.mountpoint.display().to_string(),
        name: volume.name,
        options: non_empty(volume.options),
        scope: "local".to_owned(),
        usage_data: None,
    }
}

/// `GET /volumes`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<VolumeList>> {
    let filters = query.filters(&["dangling", "driver", "label", "name"])?;
    filters.validate(&[("dangling", BOOL_VALUES)])?;
    let mut volumes = list_volumes(&api).await?;
    let names = filters.patterns("name")?;
    volumes.retain(|volume| {
        let is_dangling = || api.engine().volumes().containers_using(&volume.name).is_empty();
        filters.match_any("dangling", |value| is_true(value) == is_dangling())
            && filters.match_any("driver", |driver| driver == volume.driver)
            && names.matches(&volume.name)
            && filters.match_labels("label", volume.labels.as_ref())
    });
    Ok(Json(VolumeList { volumes, warnings: None }))
}

/// `GET /volumes/{id}`
pub async fn inspect(State(api): State<Api>, Path(name): Path<String>) -> Result<Json<Volume>> {
    match api.engine().volumes().get(&name).await {
        // `docker inspect` looks up arbitrary names, and continues with the next object type only after a 404.
        Err(EngineError::VolumeNotFound(_) | EngineError::InvalidVolume { .. }) => {
            Err(Error::not_found(format!("volume {name} not found")))
        }
        result => Ok(Json(to_response(&api, result?))),
    }
}

fn parse_request(mut body: Fields) -> Result<VolumeCreate> {
    body.reject_if_set("ClusterVolumeSpec")?;
    let mut request: VolumeCreate = body.decode()?;
    if request.name.is_empty() {
        request.name = anonymous_name();
        request.labels.insert(ANONYMOUS_LABEL.into(), String::new());
    }
    Ok(request)
}

fn validate(request: &VolumeCreate) -> Result<()> {
    if !matches!(request.driver.as_str(), "" | DRIVER) {
        return Err(Error::not_found(format!("plugin \"{}\" not found", request.driver)));
    }
    name::validate_volume(&request.name).map_err(|error| Error::invalid(error.to_string()))?;
    mount::check_volume_options(&request.driver_opts)
        .map_err(|error| Error::invalid(error.to_string()))
}

/// Generates a name of 64 hex digits, which Docker clients recognize as an anonymous volume.
fn anonymous_name() -> String {
    rand::random::<[u128; 2]>().map(|half| format!("{half:032x}")).concat()
}

/// `POST /volumes/create`
pub async fn create(
    State(api): State<Api>,
    audit: AuditHandle,
    body: Fields,
) -> Result<(StatusCode, Json<Volume>)> {
    let request = parse_request(body)?;
    audit.set_object(format!("volume {}", request.name));
    validate(&request)?;
    let VolumeCreate { name, driver, driver_opts, labels } = request;
    let volume = api.engine().volumes().create(&name, &driver, labels, driver_opts).await?;
    Ok((StatusCode::CREATED, Json(to_response(&api, volume))))
}

/// `DELETE /volumes/{id}`
pub async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    match api.engine().volumes().remove(&name).await {
        Err(EngineError::VolumeNotFound(_)) if query.flag("force") => {}
        result => result?,
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Removes unused volumes. Named volumes are removed only with the `all` filter.
pub async fn prune(
    State(api): State<Api>,
    audit: AuditHandle,
    query: Query,
) -> Result<Json<VolumesPruned>> {
    let filters = query.filters(&["all", "label", "label!"])?;
    let (store, mut pruned) = (api.engine().volumes(), VolumesPruned::default());
    let mut volumes = list_volumes(&api).await?;
    volumes.retain(|volume| should_prune(volume, &filters));
    for Volume { name, .. } in volumes {
        // Count the size as 0 if it cannot be measured.
        let size = store.size(&name).await.unwrap_or_default();
        match store.remove(&name).await {
            Err(EngineError::VolumeInUse { .. } | EngineError::VolumeNotFound(_)) => continue,
            result => result?,
        }
        pruned.volumes_deleted.push(name);
        pruned.space_reclaimed = pruned.space_reclaimed.saturating_add(size);
        // Update the event after each volume, because the next removal may fail.
        audit.set_objects("volume", &pruned.volumes_deleted);
    }
    Ok(Json(pruned))
}

fn should_prune(volume: &Volume, filters: &FilterSet) -> bool {
    let labels = volume.labels.as_ref();
    let is_anonymous = labels.is_some_and(|labels| labels.contains_key(ANONYMOUS_LABEL));
    let include_named = filters.values("all").iter().any(|value| is_true(value));
    (include_named || is_anonymous) && filters.match_prune_labels(labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Result<VolumeCreate> {
        let request = parse_request(Fields::parse(json.as_bytes()).unwrap())?;
        validate(&request).map(|()| request)
    }

    #[test]
    fn anonymous_volume_gets_name_and_is_prunable() {
        let request = parse(r#"{"Labels":{"a":"b"}}"#).unwrap();
        assert!(
            request.name.len() == 64 && request.name.bytes().all(|byte| byte.is_ascii_hexdigit())
        );
        let volume =
            |request: VolumeCreate| Volume { labels: Some(request.labels), ..Volume::default() };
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
