//! Keeps a spare copy of an image that no registry has, at the leader's request.

use swarm_rpc::{KeepImageRequest, KeepImageResponse};

use super::{FetchError, Fetcher, ImageRequest};
use crate::images::restriction::same_repository;

impl Fetcher {
    /// Looks for the image and, if requested, copies it from another node.
    pub async fn keep(&self, request: &KeepImageRequest) -> Result<KeepImageResponse, FetchError> {
        let restriction = Some(same_repository());
        let wanted = ImageRequest { reference: &request.reference, task_id: None, restriction };

        let image = if request.copy {
            Some(self.get_from_cluster(&wanted, &drop).await?)
        } else {
            self.find_local(&wanted).await?
        };

        let Some(image) = image else { return Ok(KeepImageResponse::default()) };
        let was_pulled = self.images.was_pulled(&image.digest).await?;
        Ok(KeepImageResponse { is_present: true, was_pulled })
    }
}
