//! `/system/df`: disk usage of images, containers and volumes on this node.

use std::collections::HashMap;

use axum::extract::State;
use axum::response::Json;
use serde_json::{Value, json};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::query::Query;
use crate::routes::{build, containers, images, volumes};

/// Valid values of the `type` parameter.
const TYPES: &[&str] = &["build-cache", "container", "image", "volume"];

pub async fn df(State(api): State<Api>, query: Query) -> Result<Json<Value>> {
    let requested = query.get_all("type");
    if let Some(unknown) = requested.iter().find(|kind| !TYPES.contains(kind)) {
        let allowed = TYPES.join(", ");
        return Err(Error::invalid(format!("invalid type '{unknown}': expected one of {allowed}")));
    }
    let is_requested = |kind: &str| requested.is_empty() || requested.contains(&kind);
    let (mut layers_size, mut images, mut containers, mut volumes) =
        (0, Value::Null, Value::Null, Value::Null);
    if is_requested("image") {
        (layers_size, images) = image_usage(&api).await?;
    }
    if is_requested("container") {
        containers = containers::list_with_sizes(&api).await.into();
    }
    if is_requested("volume") {
        volumes = volume_usage(&api).await?;
    }
    let build_cache = match is_requested("build-cache") {
        true => build::cache_usage(&api).await?,
        false => Value::Null,
    };
    Ok(Json(json!({
        "LayersSize": layers_size,
        "Images": images,
        "Containers": containers,
        "Volumes": volumes,
        "BuildCache": build_cache,
    })))
}

/// Returns the total size of all layers and the list of images with their shared sizes.
async fn image_usage(api: &Api) -> Result<(u64, Value)> {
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
        let mut entry = images::summary(summary);
        entry["Containers"] = ref_count.into();
        entry["SharedSize"] = shared_size(&image.layers, &layers).into();
        entry
    });
    Ok((layers.values().map(|layer| layer.size).sum(), entries.collect()))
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

async fn volume_usage(api: &Api) -> Result<Value> {
    let mut entries = Vec::new();
    for volume in volumes::list_volumes(api).await? {
        let ref_count = api.engine().volumes().containers_using(&volume.name).len();
        // Docker reports an unknown size as -1.
        let size = api.engine().volumes().size(&volume.name).await.map_or(json!(-1), Value::from);
        let mut entry = swarm_docker_types::volume::volume(&volume);
        entry["UsageData"] = json!({ "Size": size, "RefCount": ref_count });
        entries.push(entry);
    }
    Ok(entries.into())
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
