//! Images in the cluster registry: listing, removal and garbage collection. The leader determines
//! which images are in use, and the node that runs the registry changes its files.

pub(crate) mod collection;
pub mod retention_rules;
pub(crate) mod storage;
pub(crate) mod uses;

use swarm_access::error::ApiError;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_reference::ImageRef;
use swarm_rpc::prelude::*;

use self::storage::{Storage, connect, wait};

pub async fn list(
    context: &ControlContext,
    _: ListRegistryImagesRequest,
) -> Result<ListRegistryImagesResponse, ApiError> {
    let view = context.view().await?;
    let storage = Storage::find(context, &view)?;
    let mut client = connect(context, storage.node)?;
    wait(storage.node, client.list_images(storage.request(&view))).await
}

pub async fn remove(
    context: &ControlContext,
    request: RemoveRegistryImageRequest,
) -> Result<RemoveRegistryImageResponse, ApiError> {
    let view = context.view().await?;
    let storage = Storage::find(context, &view)?;
    let mut client = connect(context, storage.node)?;
    let image = parse_name(&request.image, hosts(stored_cluster(&view)?))?;

    let request =
        RemoveStoredImageRequest { storage: Some(storage.request(&view)), image: Some(image) };
    wait(storage.node, client.remove_image(request)).await
}

pub async fn collect_garbage(
    context: &ControlContext,
    request: CollectRegistryGarbageRequest,
) -> Result<CollectRegistryGarbageResponse, ApiError> {
    let garbage = collection::run(context, context, request).await?;
    Ok(CollectRegistryGarbageResponse { garbage: Some(garbage) })
}

/// Returns the hosts of the cluster registry, if it exists.
fn hosts(cluster: &Cluster) -> &[String] {
    cluster.registry.as_ref().map_or(&[], |registry| &registry.hosts)
}

/// Parses the name of an image in the cluster registry, with or without one of its `hosts`.
pub(crate) fn parse_name(text: &str, hosts: &[String]) -> Result<RegistryImageName, ApiError> {
    let image = parse_reference(text)?;
    if hosts.contains(&image.registry) {
        return Ok(to_name(image));
    }

    // The hosts of the cluster registry have a port, so the text names another host only if it has
    // one too. Otherwise, all of it is a repository and a tag.
    let host = hosts.first().map_or("", String::as_str);
    if image.registry.contains(':') {
        let message = format!("{text} is not in the cluster registry, which is at {host}");
        return Err(ApiError::Invalid(message));
    }
    parse_reference(&format!("{host}/{text}")).map(to_name)
}

fn parse_reference(text: &str) -> Result<ImageRef, ApiError> {
    ImageRef::parse(text).map_err(|error| ApiError::Invalid(error.to_string()))
}

fn to_name(image: ImageRef) -> RegistryImageName {
    RegistryImageName {
        repository: image.repository,
        tag: image.tag.unwrap_or_default(),
        digest: image.digest.unwrap_or_default(),
    }
}
