//! The storage of the cluster registry. It reports a violation if a garbage collection does not
//! protect the image that a service uses.

use futures::future::BoxFuture;
use swarm_access::error::ApiError;
use swarm_registry::StorageClient;
use swarm_rpc::prelude::*;

use super::ExternalClient;

/// The only image in the cluster registry. It must be deployed before the first collection.
pub const STORED_IMAGE: &str = "localhost:5000/batch:1";

impl ExternalClient {
    async fn call_storage(&self, request: RegistryStorageRequest) -> Result<(), ApiError> {
        self.0.transmit().await.map_err(|error| ApiError::Conflict(error.to_string()))?;

        if request.uses.is_empty() {
            self.0.report_violation(format!("registry-gc: {STORED_IMAGE} is not protected"));
        }
        Ok(())
    }
}

impl StorageClient for ExternalClient {
    fn expire_images<'a>(
        &'a self,
        _: &'a Node,
        request: ExpireImagesRequest,
    ) -> BoxFuture<'a, Result<RegistryGarbage, ApiError>> {
        Box::pin(async move {
            self.call_storage(request.storage.unwrap_or_default()).await?;
            Ok(RegistryGarbage::default())
        })
    }

    fn sweep<'a>(
        &'a self,
        _: &'a Node,
        request: RegistryStorageRequest,
    ) -> BoxFuture<'a, Result<SweepResponse, ApiError>> {
        Box::pin(async move {
            self.call_storage(request).await?;
            Ok(SweepResponse::default())
        })
    }
}
