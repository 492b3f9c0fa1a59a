//! `/system/df`: disk usage of images, containers and volumes on this node.

mod summary;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse, Json, Response};
use swarm_docker_types::image::ImageSummary;
use swarm_docker_types::system::DiskUsage;
use swarm_docker_types::volume::{Volume, VolumeUsage};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;
use crate::routes::{build, containers, images, volumes};
use crate::version::{DOCKER_29, Version};
use summary::Summaries;

/// Valid values of the `type` parameter.
const TYPES: &[&str] = &["build-cache", "container", "image", "volume"];

pub async fn df(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    query: Query,
) -> Result<Response> {
    let requested = query.get_all("type");
    if let Some(unknown) = requested.iter().find(|kind| !TYPES.contains(kind)) {
        let allowed = TYPES.join(", ");
        return Err(Error::invalid(format!("invalid type '{unknown}': expected one of {allowed}")));
    }

    let is_requested = |kind: &str| requested.is_empty() || requested.contains(&kind);
    let mut usage = DiskUsage::default();
    if is_requested("image") {
        let (layers_size, images) = image_usage(&api).await?;
        usage.layers_size = layers_size;
        usage.images = Some(images);
    }
    if is_requested("container") {
        usage.containers = Some(containers::list_with_sizes(&api).await);
    }
    if is_requested("volume") {
        usage.volumes = Some(volume_usage(&api).await?);
    }
    if is_requested("build-cache") {
        usage.build_cache = Some(build::cache_usage(&api).await?);
    }

    if version < DOCKER_29 {
        return Ok(Json(usage).into_response());
    }

    // The changelog removes the old form in 1.53, but Moby still sends it unless the client shows
    // with `verbose` that it knows the new one. docker-py depends on that.
    let is_verbose = query.flag("verbose");
    let mut summaries = Summaries::new(&usage, is_verbose);
    summaries.legacy = (!is_verbose).then_some(&usage);
    Ok(Json(summaries).into_response())
}

/// Returns the total size of all images and the list of images with their shared sizes.
async fn image_usage(api: &Api) -> Result<(u64, Vec<ImageSummary>)> {
    let stored = api.engine().images().list().await?;
    let mut entries: Vec<_> = stored.iter().map(images::summary).collect();
    images::usage::add_container_counts(api, &mut entries);
    Ok((images::usage::add_shared_sizes(api, &mut entries).await?, entries))
}

async fn volume_usage(api: &Api) -> Result<Vec<Volume>> {
    let store = api.engine().volumes();
    let mut volumes = volumes::list_local_volumes(api).await?;
    for volume in &mut volumes {
        let size = store.size(&volume.name).await.ok().and_then(|size| size.try_into().ok());
        let ref_count = store.containers_using(&volume.name).len();
        volume.usage_data = Some(VolumeUsage { size: size.unwrap_or(-1), ref_count });
    }
    Ok(volumes)
}
