//! Container disk usage.

use std::collections::HashMap;

use swarm_engine::ContainerState;

use crate::api::Api;

/// Container sizes, keyed by ID.
#[derive(Debug, Default)]
pub struct Sizes(HashMap<String, Size>);

/// Disk usage of a container in bytes.
#[derive(Debug)]
pub struct Size {
    /// Size of the writable layer.
    pub writable_layer: u64,
    image: u64,
}

impl Size {
    /// Returns the combined size of the writable layer and the image.
    pub fn total(&self) -> u64 {
        self.writable_layer.saturating_add(self.image)
    }
}

impl Sizes {
    /// Measures `containers`, skipping any that were removed concurrently.
    pub async fn measure(api: &Api, containers: &[ContainerState]) -> Self {
        let mut sizes = HashMap::new();
        for container in containers {
            let Ok(writable_layer) = api.engine().writable_layer_size(&container.id).await else {
                continue;
            };
            let image = api.engine().images().get(&container.image_id).await;
            let size = Size { writable_layer, image: image.map_or(0, |image| image.size) };
            sizes.insert(container.id.clone(), size);
        }
        Self(sizes)
    }

    /// Returns the container's size, if it was measured.
    pub fn get(&self, container: &ContainerState) -> Option<&Size> {
        self.0.get(&container.id)
    }
}
