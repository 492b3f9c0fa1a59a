//! Shared sizes and container counts of images.

use std::collections::HashMap;

use swarm_docker_types::image::ImageSummary;

use crate::api::Api;
use crate::error::Result;

/// Sets the number of containers that use each image.
pub fn add_container_counts(api: &Api, entries: &mut [ImageSummary]) {
    let mut counts: HashMap<String, i64> = HashMap::new();
    for container in api.visible_containers() {
        *counts.entry(container.image_id).or_default() += 1;
    }
    for entry in entries {
        entry.containers = counts.get(&entry.id).copied().unwrap_or(0);
    }
}

/// Sets the size that each image shares with any other image on this node. Returns the total size
/// of all images.
pub async fn add_shared_sizes(api: &Api, entries: &mut [ImageSummary]) -> Result<u64> {
    let mut images = HashMap::new();
    for summary in api.engine().images().list().await? {
        // Skip images that were removed concurrently.
        if let Ok(image) = api.engine().images().get(&summary.digest).await {
            images.insert(summary.id, image);
        }
    }

    let layers = count_layers(images.values().map(|image| image.layers.as_slice()));
    for entry in entries {
        let size = images.get(&entry.id).map_or(0, |image| shared_size(&image.layers, &layers));
        entry.shared_size = size.cast_signed();
    }

    // Clients subtract image sizes from the total, so it must also include the configs.
    let metadata = images
        .values()
        .map(|image| image.size.saturating_sub(image.layers.iter().map(|layer| layer.size).sum()));
    Ok(layers.values().map(|layer| layer.size).chain(metadata).sum())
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
        let usage =
            layers.entry(&layer.chain_id).or_insert(LayerUsage { size: layer.size, ref_count: 0 });
        usage.ref_count += 1;
    }
    layers
}

/// Returns the total size of the layers of `image` that other images also use.
fn shared_size(image: &[swarm_image::Layer], layers: &HashMap<&str, LayerUsage>) -> u64 {
    let usages = image.iter().filter_map(|layer| layers.get(layer.chain_id.as_str()));
    usages.filter(|layer| layer.ref_count > 1).map(|layer| layer.size).sum()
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
