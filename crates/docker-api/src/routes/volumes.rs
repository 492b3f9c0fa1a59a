//! `/volumes`: those of this node.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Json;
use axum::routing::{get, post};
use serde_json::{Value, json};
use swarm_api::{
    CreateVolumeRequest, ListVolumesRequest, RemoveVolumeRequest, Volume, mount, volume_credentials,
};
use swarm_docker_json::volume::{ANONYMOUS, volume as shown};
use tonic::{Code, Status};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::query::{Filters, Query, TRUTH, is_true};

/// The calls of this module.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/volumes", get(list))
        .route("/volumes/create", post(create))
        .route("/volumes/prune", post(prune))
        .route("/volumes/{name}", get(inspect).delete(remove))
}

/// The volumes of this node.
pub async fn all(api: &Api) -> Result<Vec<Volume>> {
    let response = api.client().volumes().list_volumes(ListVolumesRequest {}).await?;
    let mut volumes = response.into_inner().volumes;
    if api.is_restricted() {
        for volume in &mut volumes {
            volume_credentials::redact_options(&mut volume.options);
        }
    }
    Ok(volumes)
}

async fn list(State(api): State<Api>, query: Query) -> Result<Json<Value>> {
    let filters = query.filters(&["dangling", "driver", "label", "name"])?;
    filters.check(&[("dangling", TRUTH)])?;
    let mut volumes = all(&api).await?;
    let names = filters.patterns("name")?;
    volumes.retain(|volume| {
        let dangles = || api.engine().volumes().users(&volume.name).is_empty();
        filters.allow("dangling", |value| is_true(value) == dangles())
            && filters.allow("driver", |driver| driver == volume.driver)
            && names.matches(&volume.name)
            && filters.have_labels("label", Some(&volume.labels))
    });
    let volumes: Vec<Value> = volumes.iter().map(shown).collect();
    Ok(Json(json!({"Volumes": volumes, "Warnings": null})))
}

async fn inspect(State(api): State<Api>, Path(name): Path<String>) -> Result<Json<Value>> {
    let found = all(&api).await?.into_iter().find(|volume| volume.name == name);
    let missing = || Error::not_found(format!("volume {name} not found"));
    Ok(Json(shown(&found.ok_or_else(missing)?)))
}

fn read(mut body: Fields) -> Result<CreateVolumeRequest> {
    body.refuse("ClusterVolumeSpec")?;
    let driver = body.text("Driver")?;
    if !matches!(driver.as_str(), "" | "local") {
        return Err(Error::not_found(format!("plugin \"{driver}\" not found")));
    }
    let (mut name, mut labels) = (body.text("Name")?, body.map("Labels")?);
    if name.is_empty() {
        name = anonymous();
        labels.insert(ANONYMOUS.into(), String::new());
    }
    let options = body.map("DriverOpts")?;
    mount::check_options(&options).map_err(|error| Error::invalid(error.to_string()))?;
    Ok(CreateVolumeRequest { name, labels, options })
}

/// 64 hexadecimal digits, by which Docker's clients know a name that nobody chose.
fn anonymous() -> String {
    rand::random::<[u128; 2]>().map(|half| format!("{half:032x}")).concat()
}

async fn create(State(api): State<Api>, body: Fields) -> Result<(StatusCode, Json<Value>)> {
    let answer = api.client().volumes().create_volume(read(body)?).await?;
    let volume = answer.into_inner().volume.unwrap_or_default();
    Ok((StatusCode::CREATED, Json(shown(&volume))))
}

async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> Result<StatusCode> {
    let request = RemoveVolumeRequest { name, force: query.flag("force") };
    api.client().volumes().remove_volume(request).await.map_err(refused)?;
    Ok(StatusCode::NO_CONTENT)
}

/// A volume that a container has is a conflict to Docker.
fn refused(status: Status) -> Error {
    if status.code() == Code::FailedPrecondition {
        Error::new(StatusCode::CONFLICT, status.message())
    } else {
        status.into()
    }
}

/// Volumes that no container has. Those that somebody named only go if all are asked for.
async fn prune(State(api): State<Api>, query: Query) -> Result<Json<Value>> {
    let filters = query.filters(&["all", "label", "label!"])?;
    let (mut removed, mut reclaimed) = (Vec::new(), 0_u64);
    for volume in all(&api).await?.into_iter().filter(|volume| goes(volume, &filters)) {
        // One that cannot be measured counts for nothing.
        let size = api.engine().volumes().size(&volume.name).await.unwrap_or_default();
        let request = RemoveVolumeRequest { name: volume.name.clone(), force: false };
        match api.client().volumes().remove_volume(request).await {
            Ok(_) => {
                removed.push(volume.name);
                reclaimed = reclaimed.saturating_add(size);
            }
            // A container has it, or it was removed meanwhile.
            Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::NotFound) => {}
            Err(status) => return Err(status.into()),
        }
    }
    Ok(Json(json!({"VolumesDeleted": removed, "SpaceReclaimed": reclaimed})))
}

fn goes(volume: &Volume, filters: &Filters) -> bool {
    let is_anonymous = volume.anonymous || volume.labels.contains_key(ANONYMOUS);
    let all = filters.of("all").iter().any(|value| is_true(value));
    (all || is_anonymous) && filters.prune_labels(Some(&volume.labels))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Result<CreateVolumeRequest> {
        super::read(Fields::parse(json.as_bytes()).unwrap())
    }

    #[test]
    fn a_volume_without_a_name_gets_one_and_may_be_pruned() {
        let made = read(r#"{"Labels":{"a":"b"}}"#).unwrap();
        assert!(made.name.len() == 64 && made.name.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let volume =
            |made: CreateVolumeRequest| Volume { labels: made.labels, ..Volume::default() };
        let filters = |json: &str| {
            Query::of(&[("filters", json)]).filters(&["all", "label", "label!"]).unwrap()
        };
        let (unnamed, named) = (volume(made), volume(read(r#"{"Name":"data"}"#).unwrap()));
        assert!(goes(&unnamed, &filters("")) && !goes(&named, &filters("")));
        assert!(goes(&named, &filters(r#"{"all":["true"]}"#)));
        assert!(!goes(&unnamed, &filters(r#"{"label!":["a=b"]}"#)));
    }

    #[test]
    fn another_driver_is_a_plugin_that_is_not_there() {
        assert_eq!(read(r#"{"Name":"data","Driver":"nfs"}"#).unwrap_err().status, 404);
        assert_eq!(read(r#"{"Name":"data","DriverOpts":{"size":"1"}}"#).unwrap_err().status, 400);
    }
}
