//! `/volumes`: volumes on this node.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_api::name;
use swarm_api::time::from_nanos;
use swarm_docker_types::non_empty;
use swarm_docker_types::time::rfc3339;
use swarm_docker_types::volume::{
    ANONYMOUS_LABEL, Volume, VolumeCreate, VolumeList, VolumesPruned,
};
use swarm_engine::EngineError;
use swarm_engine::volume::{EmptyMaps, VolumeDetails, anonymous_name};
use swarm_spec::filter::{BOOL_VALUES, FilterSet, is_true};
use swarm_spec::redact::values;
use swarm_spec::{mount, volume_credentials};

use crate::api::Api;
use crate::audit::AuditHandle;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::fields::Fields;
use crate::query::Query;
use crate::route::Path;
use crate::version::Version;

/// First API version in which pruning keeps named volumes by default.
const PRUNE_ANONYMOUS_ONLY: Version = Version::new(1, 42);
/// Time to wait for the agent to retire the copy of a removed volume.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(15);

/// Lists the volumes of the local driver.
pub async fn list_local_volumes(api: &Api) -> Result<Vec<Volume>> {
    let volumes = api.engine().volumes().list().await?.into_iter();
    let local = volumes.filter(|volume| !volume.is_plugin());
    Ok(local.map(|volume| to_response(api, volume.into())).collect())
}

/// Converts a volume to Docker's format. Possible credentials in its options, labels and status are
/// hidden from restricted callers.
fn to_response(api: &Api, details: VolumeDetails) -> Volume {
    let VolumeDetails { mut volume, is_global, mut status } = details;
    if api.is_restricted() {
        volume_credentials::redact_options(&volume.driver, &mut volume.options);
        values::redact_volume_labels(&mut volume.labels);
        status = None;
    }
    if volume.anonymous {
        volume.labels.insert(ANONYMOUS_LABEL.into(), String::new());
    }

    // A creation time of 0 means that it is unknown.
    let created_at = (volume.created_at > 0)
        .then(|| from_nanos(i64::try_from(volume.created_at).unwrap_or(i64::MAX)));
    Volume {
        created_at: rfc3339(created_at.as_ref()),
        driver: volume.driver,
        labels: non_empty(volume.labels).or(volume.empty_maps.labels.then(BTreeMap::new)),
        mountpoint: volume.mountpoint.display().to_string(),
        name: volume.name,
        options: non_empty(volume.options).or(volume.empty_maps.options.then(BTreeMap::new)),
        scope: if is_global { "global" } else { "local" }.to_owned(),
        status,
        usage_data: None,
    }
}

/// `GET /volumes`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<VolumeList>> {
    let filters = query.filters(&["dangling", "driver", "label", "name"])?;
    filters.validate(&[("dangling", BOOL_VALUES)])?;
    let names = filters.patterns("name")?;

    let listing = api.engine().volumes().list_all().await?;
    let mut volumes: Vec<Volume> =
        listing.volumes.into_iter().map(|volume| to_response(&api, volume)).collect();
    volumes.retain(|volume| {
        let is_dangling = || api.engine().volumes().containers_using(&volume.name).is_empty();
        filters.match_any("dangling", |value| is_true(value) == is_dangling())
            && filters.match_any("driver", |driver| driver == volume.driver)
            && names.matches(&volume.name)
            && filters.match_labels("label", volume.labels.as_ref())
    });

    let warnings = non_empty(listing.warnings.iter().map(ToString::to_string).collect::<Vec<_>>());
    Ok(Json(VolumeList { volumes, warnings }))
}

/// `GET /volumes/{id}`
pub async fn inspect(State(api): State<Api>, Path(name): Path<String>) -> Result<Json<Volume>> {
    match api.engine().volumes().inspect(&name).await {
        // `docker inspect` looks up arbitrary names, and continues with the next object type only
        // after a 404.
        Err(EngineError::VolumeNotFound(_) | EngineError::InvalidVolume { .. }) => {
            Err(Error::not_found(format!("get {name}: no such volume")))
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
    name::validate_volume(&request.name).map_err(|error| Error::invalid(error.to_string()))?;
    mount::check_volume_options(&request.driver, &request.driver_opts)
        .map_err(|error| Error::invalid(error.to_string()))
}

/// `POST /volumes/create`
pub async fn create(
    State(api): State<Api>,
    audit: AuditHandle,
    body: Fields,
) -> Result<(StatusCode, Json<Volume>)> {
    let is_empty = |key: &str| body.peek(key).is_some_and(|map| *map == serde_json::json!({}));
    let empty_maps = EmptyMaps { labels: is_empty("Labels"), options: is_empty("DriverOpts") };
    let request = parse_request(body)?;
    audit.set_object(format!("volume {}", request.name));
    validate(&request)?;

    let VolumeCreate { name, driver, driver_opts, labels } = request;
    let store = api.engine().volumes();
    let mut volume = store.create(&name, &driver, labels, driver_opts).await?;
    if empty_maps != EmptyMaps::default() {
        volume = store.set_empty_maps(&name, empty_maps).await?;
    }
    Ok((StatusCode::CREATED, Json(to_response(&api, volume.into()))))
}

/// `DELETE /volumes/{id}`
pub async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let store = api.engine().volumes();
    let force = query.flag("force");

    let containers = store.containers_using(&name);
    if !containers.is_empty() {
        let message = format!("remove {name}: volume is in use - [{}]", containers.join(", "));
        return Err(Error::new(StatusCode::CONFLICT, message));
    }

    if !retire_if_managed(&api, &name).await? {
        check_plugin_volume_is_unused(&api, &name).await?;
        match store.remove_any(&name, force).await {
            Err(EngineError::VolumeNotFound(_)) if force => {}
            result => result?,
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Fails with 409 if `name` is a plugin volume that a service mounts. The plugin may delete the data,
/// which the tasks on other nodes can be using.
async fn check_plugin_volume_is_unused(api: &Api, name: &str) -> Result<()> {
    let may_be_plugin_volume = match api.engine().volumes().inspect(name).await {
        Ok(details) => details.volume.is_plugin(),
        Err(error) => matches!(error, EngineError::Plugin(_)),
    };
    if !may_be_plugin_volume {
        return Ok(());
    }

    let references = &api.system_info().references;
    if references.referenced_volumes(vec![name.to_owned()]).await?.is_empty() {
        return Ok(());
    }
    let message = format!(
        "remove {name}: volume is in use by a service, and its plugin may delete the data for all \
         nodes: remove the service or its mount first"
    );
    Err(Error::new(StatusCode::CONFLICT, message))
}

/// Removes a managed volume from the cluster, which retains its data for a day. Returns `false` for
/// other volumes, which the caller must delete. Fails with 409 if a container or a service uses the
/// volume.
async fn retire_if_managed(api: &Api, name: &str) -> Result<bool> {
    let store = api.engine().volumes();
    let copy = match store.get(name).await {
        Err(EngineError::VolumeNotFound(_)) => None,
        volume => volume?.copy,
    };
    let Some(copy) = copy else { return Ok(false) };

    if let Some(container) = store.containers_using(name).into_iter().next() {
        return Err(EngineError::VolumeInUse { volume: name.to_owned(), container }.into());
    }
    let mut changes = store.subscribe_changes();
    if !api.system_info().references.release_volume(&copy.volume_id).await? {
        return Ok(false);
    }

    // The client expects the name to be free when the request returns. The volume is removed even
    // if the agent takes longer.
    let retired = async {
        while store.get_copy(name, &copy).await.is_ok() && changes.changed().await.is_ok() {}
    };
    if tokio::time::timeout(RETIRE_TIMEOUT, retired).await.is_err() {
        tracing::warn!(volume = name, "removed volume has not been retired yet");
    }
    Ok(true)
}

/// Removes the local volumes that no container uses and no service refers to. Named volumes are
/// removed only with the `all` filter. As in Docker, plugin volumes are kept, because other nodes
/// may use them.
pub async fn prune(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    audit: AuditHandle,
    query: Query,
) -> Result<Json<VolumesPruned>> {
    let filters = query.filters(&["all", "label", "label!"])?;
    filters.validate(&[("all", BOOL_VALUES)])?;

    let store = api.engine().volumes();
    let mut pruned = VolumesPruned::default();
    for name in prune_candidates(&api, &filters, version).await? {
        // Count the size as 0 if it cannot be measured.
        let size = store.size(&name).await.unwrap_or_default();

        let is_retained = match retire_if_managed(&api, &name).await {
            Err(error) if error.status == StatusCode::CONFLICT => continue,
            result => result?,
        };
        if !is_retained {
            match store.remove(&name).await {
                Err(EngineError::VolumeInUse { .. } | EngineError::VolumeNotFound(_)) => continue,
                result => result?,
            }
            pruned.space_reclaimed = pruned.space_reclaimed.saturating_add(size);
        }

        pruned.volumes_deleted.push(name);
        // Update the event after each volume, because the next removal may fail.
        audit.set_objects("volume", &pruned.volumes_deleted);
    }

    api.events().emit(Event::for_prune("volume", pruned.space_reclaimed));
    Ok(Json(pruned))
}

/// Returns the names of the unused volumes that match `filters`.
async fn prune_candidates(api: &Api, filters: &FilterSet, version: Version) -> Result<Vec<String>> {
    let store = api.engine().volumes();
    let mut volumes = list_local_volumes(api).await?;
    volumes.retain(|volume| {
        should_prune(volume, filters, version) && store.containers_using(&volume.name).is_empty()
    });

    let named = volumes
        .iter()
        .filter(|volume| !is_generated(volume))
        .map(|volume| volume.name.clone())
        .collect();
    let referenced = api.system_info().references.referenced_volumes(named).await?;

    Ok(volumes
        .into_iter()
        .map(|volume| volume.name)
        .filter(|name| !referenced.contains(name))
        .collect())
}

/// A user can also set the anonymous label on a named volume, so the name must look generated too.
fn is_generated(volume: &Volume) -> bool {
    is_anonymous(volume)
        && volume.name.len() == 64
        && volume.name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_anonymous(volume: &Volume) -> bool {
    volume.labels.as_ref().is_some_and(|labels| labels.contains_key(ANONYMOUS_LABEL))
}

fn should_prune(volume: &Volume, filters: &FilterSet, version: Version) -> bool {
    let include_named =
        version < PRUNE_ANONYMOUS_ONLY || filters.values("all").iter().any(|value| is_true(value));
    (include_named || is_anonymous(volume)) && filters.match_prune_labels(volume.labels.as_ref())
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
        let old_version = Version::new(1, 41);
        assert!(should_prune(&Volume::default(), &filters(""), old_version));
        let should_prune = |volume: &Volume, filters: &FilterSet| {
            should_prune(volume, filters, PRUNE_ANONYMOUS_ONLY)
        };
        let (unnamed, named) = (volume(request), volume(parse(r#"{"Name":"data"}"#).unwrap()));
        assert!(should_prune(&unnamed, &filters("")) && !should_prune(&named, &filters("")));
        assert!(should_prune(&named, &filters(r#"{"all":["true"]}"#)));
        assert!(!should_prune(&unnamed, &filters(r#"{"label!":["a=b"]}"#)));
    }

    #[test]
    fn validates_options_only_for_local_driver() {
        parse(r#"{"Name":"data","Driver":"rclone","DriverOpts":{"size":"1"}}"#).unwrap();
        assert_eq!(parse(r#"{"Name":"data","DriverOpts":{"size":"1"}}"#).unwrap_err().status, 400);
    }
}
