//! Pins a service's image to a digest when the service is created or its image changes, so that all nodes run the same one.

use anyhow::Result;
use swarm_api::image::ImageRef;
use swarm_api::{ErrorReason, Platform, ResolveImageRequest, ResolveImageResponse, ServiceSpec};

use super::flags::{container_of, task_of};
use crate::client::{Client, local};
use crate::{output, registry};

/// An image with its digest and platforms, from its registry or the connected node.
#[derive(Clone, Debug, PartialEq)]
pub struct Pinned {
    reference: String,
    platforms: Vec<Platform>,
}

impl From<ResolveImageResponse> for Pinned {
    fn from(response: ResolveImageResponse) -> Self {
        Self { reference: response.pinned, platforms: response.platforms }
    }
}

impl Pinned {
    /// The image as a stored spec has it.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        let task = spec.task.as_ref()?;
        let reference = task.container.as_ref()?.image.clone();
        let platforms = task.placement.as_ref().map(|p| p.platforms.clone()).unwrap_or_default();
        Some(Pinned { reference, platforms })
    }

    /// Writes reference and platforms into `spec`.
    pub fn write(&self, spec: &mut ServiceSpec) {
        let task = task_of(spec);
        container_of(task).image.clone_from(&self.reference);
        if !self.platforms.is_empty() || task.placement.is_some() {
            task.placement.get_or_insert_default().platforms.clone_from(&self.platforms);
        }
    }
}

/// The image of a spec, for changes.
pub fn image_of(spec: &mut ServiceSpec) -> &mut String {
    &mut container_of(task_of(spec)).image
}

/// Resolves `image` to a digest. Returns `None` if that fails, because the nodes may still reach its registry. Returns an error
/// if this client is not allowed to use the image.
pub async fn look_up(client: &Client, image: &str) -> Result<Option<Pinned>> {
    let auth = registry::auth_if_any(image).await;
    let request = ResolveImageRequest { reference: image.to_owned(), auth, local_only: false };
    match client.images().resolve_image(request).await {
        Err(status) if ErrorReason::of(&status) == ErrorReason::ImageDenied => local(Err(status)),
        response => Ok(response.ok().map(|response| response.into_inner().into())),
    }
}

/// Resolves `image` among the images of the connected node, without contacting a registry.
pub async fn look_up_local(client: &Client, image: &str) -> Option<Pinned> {
    let request = ResolveImageRequest { reference: image.to_owned(), auth: None, local_only: true };
    Some(client.images().resolve_image(request).await.ok()?.into_inner().into())
}

/// Like [`look_up`], for an update of `service`. The service keeps its image if that has the same name and this client would not
/// be allowed to select it.
pub async fn look_up_for(client: &Client, service: &str, image: &str) -> Result<Option<Pinned>> {
    let denied = match look_up(client, image).await {
        Err(denied) => denied,
        found => return found,
    };
    let wanted = ImageRef::parse(image)?;
    let is_same = |current: &Pinned| {
        ImageRef::parse(&current.reference).is_ok_and(|current| {
            current == wanted || ImageRef { digest: None, ..current } == wanted
        })
    };
    let current = super::find(client, service).await?.spec.as_ref().and_then(Pinned::of);
    current.filter(is_same).map(Some).ok_or(denied)
}

/// Prints Docker's warning about an image without digest.
pub fn warn(image: &str) {
    output::note(format_args!(
        "image {image} could not be accessed on a registry to record\nits digest. Each node will \
         access {image} independently,\npossibly leading to different nodes running \
         different\nversions of the image.\n"
    ));
}

/// Pins the image of `spec` and returns whether that succeeded. Otherwise the image gets at least its tag, and the caller
/// warns the user.
pub async fn pin(client: &Client, spec: &mut ServiceSpec) -> Result<bool> {
    let image = image_of(spec).clone();
    let pinned = look_up(client, &image).await?;
    match &pinned {
        Some(pinned) => pinned.write(spec),
        None => tag(spec),
    }
    Ok(pinned.is_some())
}

/// Adds `:latest` to an image without tag.
pub fn tag(spec: &mut ServiceSpec) {
    let image = image_of(spec);
    if let Ok(parsed) = ImageRef::parse(image) {
        *image = parsed.familiar();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_image_is_written_with_its_platforms() {
        let platform = Platform { architecture: "amd64".into(), os: "linux".into() };
        let pinned = Pinned { reference: "web:1@sha256:0".into(), platforms: vec![platform] };
        let mut spec = ServiceSpec::default();
        pinned.write(&mut spec);
        assert_eq!(Pinned::of(&spec), Some(pinned));
    }

    #[test]
    fn an_image_without_tag_gets_one() {
        let mut spec = ServiceSpec::default();
        *image_of(&mut spec) = "web".into();
        tag(&mut spec);
        assert_eq!(image_of(&mut spec), "web:latest");
    }
}
