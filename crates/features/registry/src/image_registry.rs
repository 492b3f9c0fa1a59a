//! Registry access for automatic image updates, through this node's registry configuration.

use futures::future::BoxFuture;
use swarm_agent::images::registry_client::RegistryClient;
use swarm_api::Platform;
use swarm_control::image_query::ImageQuery;
use swarm_engine::Engine;

use crate::{ImageRegistry, ImageRegistryError};

/// Implementation of [`ImageRegistry`] that uses the engine's image store.
pub struct EngineRegistry(pub Engine);

impl EngineRegistry {
    fn client<'a>(&'a self, image: &'a ImageQuery) -> RegistryClient<'a> {
        let ImageQuery { reference, auth, access, stack } = image;
        RegistryClient::new(self.0.images(), reference, auth.as_ref(), *access, stack)
    }
}

impl ImageRegistry for EngineRegistry {
    fn list_tags<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<String>, ImageRegistryError>> {
        Box::pin(async move { Ok(self.client(image).list_tags().await?) })
    }

    fn digest<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<String, ImageRegistryError>> {
        Box::pin(async move { Ok(self.client(image).digest().await?) })
    }

    fn platforms<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<Platform>, ImageRegistryError>> {
        Box::pin(async move { Ok(self.client(image).platforms().await?) })
    }
}
