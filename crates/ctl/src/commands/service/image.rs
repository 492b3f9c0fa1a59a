//! Pins a service image to a digest on creation or image change, so that all nodes run the same
//! image.

use anyhow::Result;
use swarm_api::mount::Type;
use swarm_api::{Mount, ServiceSpec};
pub use swarm_client::image::{PinnedImage, add_default_tag, image_mut, resolve_local};
use swarm_reference::ImageRef;

use crate::client::Client;
use crate::frontend::Terminal;
use crate::output;
use crate::output::json_progress::ProgressOutput;

/// Resolves `image` with the user's credentials. See [`swarm_client::image::resolve`].
async fn resolve(client: &Client, image: &str) -> Result<Option<PinnedImage>> {
    let frontend = Terminal::new(ProgressOutput::Quiet);
    let resolved = swarm_client::image::resolve(client, &frontend, image).await;
    resolved.map_err(|error| client.convert_error(error))
}

/// Like [`resolve`], but for an update of `service`. If this client is not allowed to use the image
/// and the service already runs it, returns the service's current pinned image.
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
    let spec = super::find(client, service).await?.spec;
    if let Some(current) = spec.as_ref().and_then(PinnedImage::from_spec)
        && let Ok(running) = ImageRef::parse(&current.reference)
        && (running == requested || ImageRef { digest: None, ..running } == requested)
    {
        return Ok(Some(current));
    }
    Err(denied)
}

/// Prints Docker's warning for an image that could not be pinned.
pub fn warn_unpinned(image: &str) {
    output::diagnostic(format_args!(
        "image {image} could not be accessed on a registry to record\nits digest. Each node will \
         access {image} independently,\npossibly leading to different nodes running \
         different\nversions of the image.\n"
    ));
}

/// Pins the image of `spec` and returns whether it was resolved. If not, the default tag is added
/// and the caller should warn the user.
pub async fn pin(client: &Client, spec: &mut ServiceSpec) -> Result<bool> {
    let image = image_mut(spec).clone();
    let pinned = resolve(client, &image).await?;
    match &pinned {
        Some(pinned) => pinned.apply(spec),
        None => add_default_tag(spec),
    }
    Ok(pinned.is_some())
}

/// Pins the images of the image mounts among `mounts`, and warns about those that cannot be
/// resolved.
pub async fn pin_mounts(client: &Client, mounts: &mut [Mount]) -> Result<()> {
    for mount in mounts.iter_mut().filter(|mount| mount.r#type() == Type::Image) {
        let name = ImageRef::parse(&mount.source)?.familiar();
        let pinned = resolve(client, &name).await?;
        if pinned.is_none() {
            warn_unpinned(&name);
        }
        mount.source = pinned.map_or(name, |pinned| pinned.reference);
    }
    Ok(())
}
