//! `/system/df`: disk usage of images, containers and volumes on this node.

use std::collections::HashMap;

use axum::extract::State;
use axum::response::Json;
use swarm_docker_types::image::ImageSummary;
use swarm_docker_types::system::DiskUsage;
use swarm_docker_types::volume::{Volume, VolumeUsage};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;
use crate::routes::{build, containers, images, volumes};

/// Valid values of the `type` parameter.
const TYPES: &[&str] = &["build-cache", "container", "image", "volume"];

pub async fn df(State(api): State<Api>, query: Query) -> Result<Json<DiskUsage>> {
    let requested = query.get_all("type");
    if let Some(unknown) = requested.iter().find(|kind| !TYPES.contains(kind)) {
        let allowed = TYPES.join(", ");
        return Err(Error::invalid(format!("invalid type '{unknown}': expected one of {allowed}")));
    }
    let is_requested = |kind: &str| requested.is_empty() || requested.contains(&kind);
    let mut usage = DiskUsage::default();
    if is_requested("image") {
        let (layers_size, images) = image_usage(&api).await?;
        (usage.layers_size, usage.images) = (layers_size, Some(images));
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
    Ok(Json(usage))
}

/// Returns the total size of all images and the list of images with their shared sizes.
async fn image_usage(api: &Api) -> Result<(u64, Vec<ImageSummary>)> {
    let containers = api.engine().list();
    let mut stored = Vec::new();
    for summary in api.engine().images().list().await? {
        // Skip images that were removed concurrently.
        if let Ok(image) = api.engine().images().get(&summary.id).await {
            stored.push((summary, image));
        }
    }
    let layers = count_layers(stored.iter().map(|(_, image)| image.layers.as_slice()));
    let entries = stored.iter().map(|(summary, image)| {
        let ref_count =
            containers.iter().filter(|container| container.image_id == summary.id).count();
        ImageSummary {
            containers: i64::try_from(ref_count).unwrap_or(i64::MAX),
            shared_size: shared_size(&image.layers, &layers).cast_signed(),
            ..images::summary(summary)
        }
    });
    // Clients subtract image sizes from the total, so it must also include the configs and manifests.
    let metadata = stored.iter().map(|(summary, image)| {
        summary.size.saturating_sub(image.layers.iter().map(|layer| layer.size).sum())
    });
    Ok((layers.values().map(|layer| layer.size).chain(metadata).sum(), entries.collect()))
}

/// Size and reference count of a layer.
struct LayerUsage {
    size: u64,
    ref_count: usize,
}

/// Counts the images that use each layer, keyed by chain ID.
fn count_layers<'a>(
    images: impl Iterator<Item = &'a [swarm_image::Layer]>,
) -> HashMap<&'a str, LayerUsage> {
    let mut layers: HashMap<&str, LayerUsage> = HashMap::new();
    for layer in images.flatten() {
        let new_usage = || LayerUsage { size: layer.size, ref_count: 0 };
        layers.entry(&layer.chain_id).or_insert_with(new_usage).ref_count += 1;
    }
    layers
}

/// Returns the total size of the layers of `image` that other images also use.
fn shared_size(image: &[swarm_image::Layer], layers: &HashMap<&str, LayerUsage>) -> u64 {
    let usages = image.iter().filter_map(|layer| layers.get(layer.chain_id.as_str()));
    usages.filter(|layer| layer.ref_count > 1).map(|layer| layer.size).sum()
}

async fn volume_usage(api: &Api) -> Result<Vec<Volume>> {
    let (store, mut volumes) = (api.engine().volumes(), volumes::list_local_volumes(api).await?);
    for volume in &mut volumes {
        let size = store.size(&volume.name).await.ok().and_then(|size| size.try_into().ok());
        let ref_count = store.containers_using(&volume.name).len();
        volume.usage_data = Some(VolumeUsage { size: size.unwrap_or(-1), ref_count });
    }
    Ok(volumes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_layer_is_counted_once() {
        let layer = |chain_id: &str, size| swarm_image::Layer {
            digest: String::new(),
            size,
            diff_id: String::new(),
            chain_id: chain_id.into(),
        };
        let (first, second) = ([layer("a", 5), layer("b", 3)], [layer("a", 5)]);
        let layers = count_layers([&first[..], &second[..]].into_iter());
        assert_eq!(layers.values().map(|layer| layer.size).sum::<u64>(), 8);
        assert_eq!((shared_size(&first, &layers), shared_size(&second, &layers)), (5, 5));
    }
}
