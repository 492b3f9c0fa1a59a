//! Pins the images of a stack's services to digests.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use clap::ValueEnum;
use swarm_api::object::Stored;
use swarm_api::{Service, ServiceSpec, StackSpec};
use swarm_compose::IMAGE_LABEL;

use super::list_stack_services;
use crate::client::Client;
use crate::commands::service::image::{self, PinnedImage, image_mut};

/// Policy for registry lookups.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
pub enum ResolveImage {
    /// Resolve on every deployment
    Always,
    /// Resolve only if the image in the Compose file has changed
    Changed,
    /// Never query the registry
    Never,
}

/// Pins the image of each service. Returns the images that could not be resolved.
///
/// If the Compose file still names the image of the last deployment, the service's current digest is the fallback for an
/// unreachable registry and for an image that this client is not allowed to use.
pub async fn pin_images(
    client: &Client,
    stack: &mut StackSpec,
    policy: ResolveImage,
) -> Result<BTreeSet<String>> {
    let existing = list_stack_services(client, &stack.name).await?;
    let (mut cache, mut unresolved) = (BTreeMap::new(), BTreeSet::new());
    for service in &mut stack.services {
        let spec = service.spec.get_or_insert_default();
        let (current, name) = (unchanged_image(spec, &existing), image_mut(spec).clone());
        let should_resolve = match policy {
            ResolveImage::Always => true,
            ResolveImage::Changed => current.is_none(),
            ResolveImage::Never => false,
        };
        if should_resolve && !cache.contains_key(&name) {
            match image::resolve(client, &name).await {
                Ok(resolved) => drop(cache.insert(name.clone(), resolved)),
                Err(_) if current.is_some() => {}
                Err(error) => return Err(error),
            }
        }
        match cache.get(&name).filter(|_| should_resolve).cloned().flatten().or(current) {
            Some(pinned) => pinned.apply(spec),
            None => {
                unresolved.extend(should_resolve.then_some(name));
                image::add_default_tag(spec);
            }
        }
    }
    Ok(unresolved)
}

/// Returns the service's stored image if the Compose file names the same image as in the last deployment.
fn unchanged_image(spec: &ServiceSpec, existing: &[Service]) -> Option<PinnedImage> {
    let desired = spec.annotations.as_ref()?;
    let stored = existing.iter().find(|s| s.spec_name() == desired.name)?;
    let same = stored.labels()?.get(IMAGE_LABEL)? == desired.labels.get(IMAGE_LABEL)?;
    same.then(|| PinnedImage::from_spec(stored.spec.as_ref()?)).flatten()
}
