//! Pins a service image to a digest on creation or image change, so that all nodes run the same
//! image.

use anyhow::{Result, anyhow};
use swarm_api::container::mount::Type;
use swarm_api::{Mount, ServiceSpec};
use swarm_client::image::{Lookup, is_deployed, look_up};
pub use swarm_client::image::{PinnedImage, add_default_tag, image_mut, resolve_local};
use swarm_reference::ImageRef;

use crate::client::Client;
use crate::frontend::Terminal;
use crate::output;
use crate::output::json_progress::ProgressOutput;

/// Resolves `image` with the user's credentials. See [`look_up`].
async fn resolve(client: &Client, image: &str) -> Result<Option<PinnedImage>> {
    let frontend = Terminal::new(ProgressOutput::Quiet);
    let lookup = look_up(client, &frontend, image).await;
    accept(lookup.map_err(|error| client.convert_error(error))?, image)
}

/// Returns the image that was found. Fails if it may be outdated.
fn accept(lookup: Lookup, image: &str) -> Result<Option<PinnedImage>> {
    let remedy = "try again, or add --no-resolve-image to use the image that the nodes have";
    lookup.require_current(image, false).map_err(|error| anyhow!("{error}: {remedy}"))?;
    Ok(lookup.into_image())
}

/// Like [`resolve`], but for an update of `service`. If the service already has the image, fails if
/// the registry has failed, and returns the current image if this client may not use the tag.
pub async fn resolve_for_update(
    client: &Client,
    service: &str,
    image: &str,
) -> Result<Option<PinnedImage>> {
    let frontend = Terminal::new(ProgressOutput::Quiet);
    let lookup = match look_up(client, &frontend, image).await {
        Ok(Lookup::Current(pinned)) => return Ok(Some(pinned)),
        lookup => lookup.map_err(|error| client.convert_error(error)),
    };

    let spec = super::find(client, service).await?.spec;
    let current = spec.as_ref().and_then(PinnedImage::from_spec);
    let Some(current) = current.filter(|current| current.is_pin_of(image)) else {
        return accept(lookup?, image);
    };
    let Ok(lookup) = lookup else { return Ok(Some(current)) };

    let deployed = is_deployed(client, service, &current).await;
    let deployed = deployed.map_err(|error| client.convert_error(error))?;
    let remedy = "try again, or omit --image to keep the current image";
    lookup.require_current(image, deployed).map_err(|error| anyhow!("{error}: {remedy}"))?;
    Ok(deployed.then_some(current))
}

/// Warns about images that could not be pinned, separated by commas.
pub fn warn_unpinned(images: &str) {
    output::warning(format_args!(
        "{images} could not be accessed on a registry to record a digest, so different nodes may \
         run different versions"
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
