//! Registry access for the manager's automatic image updates, through this node's registry configuration.

use swarm_agent::images::registry_client::RegistryClient;
use swarm_api::Platform;
use swarm_api::sanitize::error_message;
use swarm_engine::Engine;
use swarm_manager::{ImageQuery, ImageRegistry};

/// Implementation of [`ImageRegistry`] that uses the engine's image store.
pub struct EngineRegistry(pub Engine);

impl EngineRegistry {
    fn client<'a>(&'a self, image: &'a ImageQuery) -> RegistryClient<'a> {
        let ImageQuery { reference, auth, access, stack } = image;
        RegistryClient::new(self.0.images(), reference, auth.as_ref(), *access, stack)
    }
}

#[tonic::async_trait]
impl ImageRegistry for EngineRegistry {
    async fn list_tags(&self, image: &ImageQuery) -> Result<Vec<String>, String> {
        self.client(image).list_tags().await.map_err(|error| error_message(&error))
    }

    async fn digest(&self, image: &ImageQuery) -> Result<String, String> {
        self.client(image).digest().await.map_err(|error| error_message(&error))
    }

    async fn platforms(&self, image: &ImageQuery) -> Result<Vec<Platform>, String> {
        self.client(image).platforms().await.map_err(|error| error_message(&error))
    }
}
