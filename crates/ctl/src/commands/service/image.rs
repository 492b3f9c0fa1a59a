//! Pins a service image to a digest on creation or image change, so that all nodes run the same image.

use anyhow::Result;
use swarm_api::{ErrorReason, Platform, ResolveImageRequest, ResolveImageResponse, ServiceSpec};
use swarm_reference::ImageRef;

use super::flags::{container_mut, task_mut};
use crate::client::{Client, into_local_response};
use crate::{output, registry_auth};

/// An image digest and its platforms, resolved from a registry or the connected node.
#[derive(Clone, Debug, PartialEq)]
pub struct PinnedImage {
    reference: String,
    platforms: Vec<Platform>,
}

impl From<ResolveImageResponse> for PinnedImage {
    fn from(response: ResolveImageResponse) -> Self {
        Self { reference: response.pinned, platforms: response.platforms }
    }
}

impl PinnedImage {
    /// Returns the image and platforms stored in `spec`.
    pub fn from_spec(spec: &ServiceSpec) -> Option<Self> {
        let task = spec.task.as_ref()?;
        let reference = task.container.as_ref()?.image.clone();
        let platforms = task.placement.as_ref().map(|p| p.platforms.clone()).unwrap_or_default();
        Some(PinnedImage { reference, platforms })
    }

    /// Sets the image reference and platforms in `spec`.
    pub fn apply(&self, spec: &mut ServiceSpec) {
        let task = task_mut(spec);
        container_mut(task).image.clone_from(&self.reference);
        if !self.platforms.is_empty() || task.placement.is_some() {
            task.placement.get_or_insert_default().platforms.clone_from(&self.platforms);
        }
    }
}

/// Returns a mutable reference to the image of `spec`.
pub fn image_mut(spec: &mut ServiceSpec) -> &mut String {
    &mut container_mut(task_mut(spec)).image
}

/// Resolves `image` to a digest. Returns `None` instead of an error if that fails, because other nodes may still be able
/// to reach the registry. Returns an error if this client is not allowed to use the image.
pub async fn resolve(client: &Client, image: &str) -> Result<Option<PinnedImage>> {
    let auth = registry_auth::try_auth_for(image).await;
    let request = ResolveImageRequest { reference: image.to_owned(), auth, local_only: false };
    match client.images().resolve_image(request).await {
        Err(status) if ErrorReason::from_status(&status) == ErrorReason::ImageDenied => {
            into_local_response(Err(status))
        }
        response => Ok(response.ok().map(|response| response.into_inner().into())),
    }
}

/// Resolves `image` among the images of the connected node, without contacting a registry.
pub async fn resolve_local(client: &Client, image: &str) -> Option<PinnedImage> {
    let request = ResolveImageRequest { reference: image.to_owned(), auth: None, local_only: true };
    Some(client.images().resolve_image(request).await.ok()?.into_inner().into())
}

/// Like [`resolve`], but for an update of `service`. If this client is not allowed to use the image and the service
/// already runs it, returns the service's current pinned image.
pub async fn resolve_for_update(
    client: &Client,
    service: &str,
    image: &str,
) -> Result<Option<PinnedImage>> {
    let denied = match resolve(client, image).await {
        Err(denied) => denied,
        result => return result,
    };
    let requested = ImageRef::parse(image)?;
    let is_same = |current: &PinnedImage| {
        ImageRef::parse(&current.reference).is_ok_and(|current| {
            current == requested || ImageRef { digest: None, ..current } == requested
        })
    };
    let current =
        super::find(client, service).await?.spec.as_ref().and_then(PinnedImage::from_spec);
    current.filter(is_same).map(Some).ok_or(denied)
}

/// Prints Docker's warning for an image that could not be pinned.
pub fn warn_unpinned(image: &str) {
    output::diagnostic(format_args!(
        "image {image} could not be accessed on a registry to record\nits digest. Each node will \
         access {image} independently,\npossibly leading to different nodes running \
         different\nversions of the image.\n"
    ));
}

/// Pins the image of `spec` and returns whether it was resolved. If not, the default tag is added and the caller should
/// warn the user.
pub async fn pin(client: &Client, spec: &mut ServiceSpec) -> Result<bool> {
    let image = image_mut(spec).clone();
    let pinned = resolve(client, &image).await?;
    match &pinned {
        Some(pinned) => pinned.apply(spec),
        None => add_default_tag(spec),
    }
    Ok(pinned.is_some())
}

/// Appends `:latest` to an untagged image.
pub fn add_default_tag(spec: &mut ServiceSpec) {
    let image = image_mut(spec);
    if let Ok(parsed) = ImageRef::parse(image) {
        *image = parsed.familiar();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_image_round_trips_with_platforms() {
        let platform = Platform { architecture: "amd64".into(), os: "linux".into() };
        let pinned = PinnedImage { reference: "web:1@sha256:0".into(), platforms: vec![platform] };
        let mut spec = ServiceSpec::default();
        pinned.apply(&mut spec);
        assert_eq!(PinnedImage::from_spec(&spec), Some(pinned));
    }

    #[test]
    fn untagged_image_defaults_to_latest() {
        let mut spec = ServiceSpec::default();
        *image_mut(&mut spec) = "web".into();
        add_default_tag(&mut spec);
        assert_eq!(image_mut(&mut spec), "web:latest");
    }
}
