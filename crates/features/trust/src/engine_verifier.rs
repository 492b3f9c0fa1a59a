//! Collects the signatures of the images of services, through this node's registry configuration.

use futures::future::BoxFuture;
use swarm_agent::images::{credentials, restriction};
use swarm_api::{ImageEvidence, TrustPolicy};
use swarm_control::image_query::ImageQuery;
use swarm_engine::Engine;

use crate::ImageVerifier;

/// Implementation of [`ImageVerifier`] that uses the engine's image store.
pub struct EngineVerifier(pub Engine);

impl ImageVerifier for EngineVerifier {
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
