//! `POST /containers/create`: a container is made, and does not run yet.

use std::path::PathBuf;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use serde_json::{Value, json};
use swarm_api::GetNetworkRequest;
use swarm_api::object::Stored;
use swarm_client::ask;
use swarm_containers::settings::Endpoint;
use swarm_engine::image::{ImageError, Platform};
use swarm_engine::plan::PlanMount;
use swarm_engine::{EngineError, Mount, MountKind};

use super::{find, limits};
use crate::api::Api;
use crate::container_spec::{self, Wanted};
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::query::Query;
use crate::record::Audit;
use crate::routes::images;

/// Answers with its id.
pub async fn create(
    State(api): State<Api>,
    audit: Audit,
    query: Query,
    body: Fields,
) -> Result<(StatusCode, Json<Value>)> {
    let mut wanted = container_spec::read(query.text("name"), body)?;
    for folder in std::mem::take(&mut wanted.missing_sources) {
        make_source(folder).await?;
    }
    for (other, read_only) in &wanted.volumes_from {
        volumes_of(&api, other, *read_only, &mut wanted.spec.mounts)?;
    }
    let Wanted { mut spec, mut settings, endpoints, devices, .. } = wanted;
    if !devices.is_empty() {
        let names = tokio::task::spawn_blocking(move || container_spec::devices::names(devices));
        spec.cdi = names.await.map_err(|error| Error::invalid(error.to_string()))??;
    }
    for (reference, endpoint) in endpoints {
        let network = network(&api, reference).await?;
        settings.endpoints.push(Endpoint { network, ..endpoint });
    }
    let warnings = limits::check(&api, &mut spec.resources)?;
    check_platform(&api, &query, &spec.image).await?;
    let image = spec.image.clone();
    let made = api.containers().create(spec, settings).await.map_err(|error| match error {
        swarm_containers::ContainersError::Engine(
            EngineError::ImageNotFound(_) | EngineError::Image(ImageError::NotFound(_)),
        ) => Error::not_found(format!("No such image: {image}")),
        error => error.into(),
    })?;
    audit.set_object(format!("container {}", made.name));
    Ok((StatusCode::CREATED, Json(json!({ "Id": made.id, "Warnings": warnings }))))
}

/// Refuses an image of this node that is for another platform than the one asked for. Clients pull the right one then.
async fn check_platform(api: &Api, query: &Query, reference: &str) -> Result<()> {
    let Some(asked) = images::platform(query)? else { return Ok(()) };
    // The creation says so if there is no such image.
    let Ok(image) = api.engine().images().get(reference).await else { return Ok(()) };
    let found = &image.platform;
    let is_variant =
        asked.variant.is_none() || found.variant.is_none() || asked.variant == found.variant;
    if (&asked.os, &asked.architecture) == (&found.os, &found.architecture) && is_variant {
        return Ok(());
    }
    let shown = |platform: &Platform| format!("{}/{}", platform.os, platform.architecture);
    let (found, asked) = (shown(found), shown(&asked));
    Err(Error::not_found(format!(
        "image with reference {reference} was found but its platform ({found}) does not match the \
         specified platform ({asked})"
    )))
}

/// A folder of the host that `-v` names is made if it is missing, as Docker does it.
async fn make_source(source: PathBuf) -> Result<()> {
    tokio::fs::create_dir_all(&source).await.map_err(|error| {
        let source = source.display();
        Error::invalid(format!("error while creating mount source path '{source}': {error}"))
    })
}

/// The id of a network of this node, or the name of one of the cluster. One that does not exist yet is looked for again at the
/// start.
pub async fn network(api: &Api, reference: String) -> Result<String> {
    if reference == swarm_containers::network::BRIDGE {
        return Ok(api.containers().default_network().await?.id);
    }
    if let Ok(network) = api.containers().network(&reference) {
        return Ok(network.id);
    }
    let request = GetNetworkRequest { network: reference.clone() };
    let known = ask!(api.client(), get_network, request).ok().and_then(|answer| answer.network);
    // The start says that there is none, if that is still so.
    Ok(known.map_or(reference, |network| network.name().to_owned()))
}

/// Adds the volumes and binds of another container, where there is nothing yet.
fn volumes_of(api: &Api, other: &str, read_only: bool, mounts: &mut Vec<Mount>) -> Result<()> {
    let other = find(api, other)?;
    for mount in &other.plan().mounts {
        let PlanMount::Bind {
            source, target, read_only: only, propagation, recursive, volume, ..
        } = mount
        else {
            continue;
        };
        if mounts.iter().any(|mount| mount.target == *target) {
            continue;
        }
        let read_only = read_only || *only;
        let kind = match volume {
            Some(name) => MountKind::Volume {
                name: name.clone(),
                read_only,
                nocopy: true,
                labels: Default::default(),
                options: Default::default(),
            },
            None => MountKind::Bind {
                source: PathBuf::clone(source),
                read_only,
                propagation: *propagation,
                recursive: *recursive,
            },
        };
        mounts.push(Mount { target: target.clone(), kind });
    }
    Ok(())
}
