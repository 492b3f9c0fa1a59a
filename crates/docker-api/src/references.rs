//! Asks the managers which of the node's volumes and images belong to services, before the node
//! deletes them.
//!
//! A service refers to its volumes and images even while it has no tasks. A cluster member that
//! cannot reach a manager therefore deletes nothing.

use std::collections::HashSet;
use std::io;
use std::time::Duration;

use axum::http::StatusCode;
use futures::future::BoxFuture;
use swarm_engine::image_gc::ImageReferences;
use swarm_image::ImageSummary;
use swarm_rpc::node_volumes_client::NodeVolumesClient;
use swarm_rpc::{FindReferencesRequest, FindReferencesResponse, ReleaseVolumeRequest};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::error::{Error, Result};

/// Timeout for a call, including retries. Covers an election and the new session after it.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of names in a request.
const BATCH_SIZE: usize = 256;

/// Client for the managers' view of the node's volumes and images. Outside a cluster, nothing is
/// referenced.
pub struct ClusterReferences {
    channel: Box<dyn Fn() -> Result<Option<Channel>, Status> + Send + Sync>,
}

impl ClusterReferences {
    /// Creates a client. `channel` returns the node's connection to the managers, `None` if the
    /// node is not in a cluster, or an error while it is disconnected.
    pub fn new(
        channel: impl Fn() -> Result<Option<Channel>, Status> + Send + Sync + 'static,
    ) -> Self {
        Self { channel: Box::new(channel) }
    }

    /// Returns the IDs of the images that a service or a revision refers to by tag, digest or ID.
    pub async fn referenced_images(&self, images: &[ImageSummary]) -> Result<HashSet<String>> {
        let mut referenced = HashSet::new();
        for images_are_local in [true, false] {
            let group = images.iter().filter(|i| i.repo_digests.is_empty() == images_are_local);
            let names: Vec<String> = group.flat_map(image_names).collect();
            for batch in names.chunks(BATCH_SIZE) {
                let images = batch.to_vec();
                let request =
                    FindReferencesRequest { images, images_are_local, volumes: Vec::new() };
                referenced.extend(self.find(request).await?.images.into_keys());
            }
        }

        let referenced_images =
            images.iter().filter(|image| image_names(image).any(|name| referenced.contains(&name)));
        Ok(referenced_images.map(|image| image.id.clone()).collect())
    }

    /// Returns the subset of the volumes that a service refers to.
    pub(crate) async fn referenced_volumes(&self, names: Vec<String>) -> Result<HashSet<String>> {
        let mut referenced = HashSet::new();
        for batch in names.chunks(BATCH_SIZE) {
            let request = FindReferencesRequest { volumes: batch.to_vec(), ..Default::default() };
            referenced.extend(self.find(request).await?.volumes.into_keys());
        }
        Ok(referenced)
    }

    /// Removes a managed volume from the cluster. Fails with 409 if a service refers to it or an
    /// operation is in progress. Returns whether the managers retain this node's copy.
    pub(crate) async fn release_volume(&self, volume_id: &str) -> Result<bool> {
        let release = |mut client: NodeVolumesClient<Channel>| {
            let request = ReleaseVolumeRequest { volume_id: volume_id.to_owned() };
            async move { client.release_volume(request).await }
        };
        let status = match self.call(release).await {
            Ok(response) => return Ok(response.is_retained),
            Err(status) => status,
        };

        match status.code() {
            Code::NotFound => Ok(false),
            Code::FailedPrecondition | Code::PermissionDenied => {
                Err(Error::new(StatusCode::CONFLICT, status.message()))
            }
            _ => Err(check_failed(&status)),
        }
    }

    async fn find(&self, request: FindReferencesRequest) -> Result<FindReferencesResponse> {
        let find = |mut client: NodeVolumesClient<Channel>| {
            let request = request.clone();
            async move { client.find_references(request).await }
        };
        self.call(find).await.map_err(|status| check_failed(&status))
    }

    /// Calls the managers, retrying while none is available. Returns an empty response outside a
    /// cluster.
    async fn call<T: Default, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        attempt: impl Fn(NodeVolumesClient<Channel>) -> F,
    ) -> Result<T, Status> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        loop {
            let result = match (self.channel)() {
                Ok(None) => return Ok(T::default()),
                Ok(Some(channel)) => timeout_at(deadline, attempt(NodeVolumesClient::new(channel)))
                    .await
                    .unwrap_or_else(|_| Err(Status::unavailable("no manager responded in time"))),
                Err(status) => Err(status),
            };

            let is_transient = result
                .as_ref()
                .is_err_and(|status| matches!(status.code(), Code::Unavailable | Code::Unknown));
            if !is_transient || Instant::now() + RETRY_DELAY >= deadline {
                return result.map(Response::into_inner);
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns the references by which a service can select an image.
fn image_names(image: &ImageSummary) -> impl Iterator<Item = String> {
    // An image that was built on this node has no repository digest, but a service can still pin
    // its manifest digest. The managers compare digests regardless of the repository.
    let pinned = format!("image@{}", image.digest);
    image.repo_tags.iter().chain(&image.repo_digests).cloned().chain([image.id.clone(), pinned])
}

fn check_failed(status: &Status) -> Error {
    let message = format!(
        "failed to check whether a service refers to the data to be removed: {}",
        status.message()
    );
    Error::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

impl ImageReferences for ClusterReferences {
    fn referenced_ids<'a>(
        &'a self,
        images: &'a [ImageSummary],
    ) -> BoxFuture<'a, io::Result<HashSet<String>>> {
        Box::pin(async move { self.referenced_images(images).await.map_err(io::Error::other) })
    }
}
