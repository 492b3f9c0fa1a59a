//! Registry access for the manager's automatic image updates and trust policy, through this node's registry configuration.

use futures::future::BoxFuture;
use swarm_agent::images::registry_client::RegistryClient;
use swarm_agent::images::{credentials, restriction};
use swarm_api::sanitize::error_message;
use swarm_api::{ImageEvidence, Platform, TrustPolicy};
use swarm_control::image_query::ImageQuery;
use swarm_engine::Engine;
use swarm_registry::ImageRegistry;
use swarm_trust::ImageVerifier;

/// Implementation of [`ImageRegistry`] and [`ImageVerifier`] that uses the engine's image store.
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

impl ImageVerifier for EngineRegistry {
    fn verify<'a>(
        &'a self,
        image: &'a ImageQuery,
        policy: &'a TrustPolicy,
    ) -> BoxFuture<'a, ImageEvidence> {
        Box::pin(async move {
            let ImageQuery { reference, auth, access, stack } = image;
            let auth = credentials::for_image(&reference.familiar(), auth.as_ref());
            let restriction = restriction::from_access(*access, stack);
            swarm_signature::verify(self.0.images(), reference, auth, restriction.as_ref(), policy)
                .await
        })
    }
}
