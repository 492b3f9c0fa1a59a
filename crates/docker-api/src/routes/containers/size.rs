//! What containers take on the node's disk.

use std::collections::HashMap;

use serde_json::Value;
use swarm_engine::ContainerState;

use crate::api::Api;

/// The sizes of some containers, by id.
#[derive(Debug, Default)]
pub struct Sizes(HashMap<String, Size>);

/// Bytes on the disk.
#[derive(Debug)]
pub struct Size {
    /// What the container has written.
    pub writable: u64,
    image: u64,
}

impl Size {
    /// With its image.
    pub fn total(&self) -> u64 {
        self.writable + self.image
    }
}

impl Sizes {
    /// Measures `containers`. One that was removed meanwhile has no size.
    pub async fn measure(api: &Api, containers: &[ContainerState]) -> Self {
        let mut sizes = HashMap::new();
        for container in containers {
            let Ok(writable) = api.engine().writable_layer_size(&container.id).await else {
                continue;
            };
            let image = api.engine().images().get(&container.image_id).await;
            let size = Size { writable, image: image.map_or(0, |image| image.size) };
            sizes.insert(container.id.clone(), size);
        }
        Self(sizes)
    }

    /// The size of the container, if it was measured.
    pub fn get(&self, container: &ContainerState) -> Option<&Size> {
        self.0.get(&container.id)
    }

    /// Adds the size of `container` to what is shown of it, if it was measured.
    pub fn add_to_response(&self, container: &ContainerState, mut response: Value) -> Value {
        if let Some(size) = self.get(container) {
            response["SizeRw"] = size.writable.into();
            response["SizeRootFs"] = size.total().into();
        }
        response
    }
}
