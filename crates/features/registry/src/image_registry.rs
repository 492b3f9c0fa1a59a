//! Registry access for automatic image updates, through this node's registry configuration.

use futures::future::BoxFuture;
use swarm_agent::images::registry_client::RegistryClient;
use swarm_api::Platform;
use swarm_api::sanitize::error_message;
use swarm_control::image_query::ImageQuery;
use swarm_engine::Engine;

use crate::ImageRegistry;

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
    ) -> BoxFuture<'a, Result<Vec<String>, String>> {
        Box::pin(async move {
            self.client(image).list_tags().await.map_err(|error| error_message(&error))
        })
    }

    fn digest<'a>(&'a self, image: &'a ImageQuery) -> BoxFuture<'a, Result<String, String>> {
        Box::pin(
            async move { self.client(image).digest().await.map_err(|error| error_message(&error)) },
        )
    }

    fn platforms<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<Platform>, String>> {
        Box::pin(async move {
            self.client(image).platforms().await.map_err(|error| error_message(&error))
        })
    }
}
