//! Pins the images of a stack's services to digests.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::object::Stored;
use swarm_api::stack::IMAGE_LABEL;
use swarm_api::{PullPolicy, Service, ServiceSpec};
use swarm_reference::ImageRef;

use crate::frontend::Frontend;
use crate::image::{self, PinnedImage, image_mut};
use crate::{CallError, Client};

/// Policy for registry lookups.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ResolveImage {
    /// Resolve on every deployment.
    Always,
    /// Resolve only if the image in the Compose file has changed.
    Changed,
    /// Never query the registry.
    Never,
}

impl ResolveImage {
    /// Returns whether to query the registry for an image. `is_unchanged` means that the last deployment named the same one.
    pub(super) fn should_resolve(self, is_unchanged: bool) -> bool {
        match self {
            Self::Always => true,
            Self::Changed => !is_unchanged,
            Self::Never => false,
        }
    }

    /// Returns whether a service whose label names the `declared` image may keep its `current` one. An operator can set
    /// the label on a service with any image, which must not inherit the rights of this client. The other policies are
    /// explicit requests to keep the image, as in Docker.
    fn may_keep(self, current: &PinnedImage, declared: &str) -> bool {
        self != Self::Always || is_same_repository(&current.reference, declared)
    }
}

/// Pins the image of each service. Returns the images that could not be resolved.
///
/// If the Compose file still names the image of the last deployment, the service's current digest is the fallback for an
/// unreachable registry and for an image that this client is not allowed to use.
pub(super) async fn pin_images(
    client: &Client,
    frontend: &dyn Frontend,
    specs: Vec<&mut ServiceSpec>,
    existing: &[Service],
    policy: ResolveImage,
) -> Result<BTreeSet<String>, CallError> {
    let (mut cache, mut unresolved) = (BTreeMap::new(), BTreeSet::new());
    for spec in specs {
        let name = image_mut(spec).clone();
        let current = unchanged_image(spec, existing).filter(|c| policy.may_keep(c, &name));
        let should_resolve = policy.should_resolve(current.is_some());
        if should_resolve && spec.container().is_some_and(|c| c.pull_policy() == PullPolicy::Never)
        {
            match image::resolve_local(client, &name).await.or(current) {
                Some(pinned) => pinned.apply_to_declared(spec),
                None => image::add_default_tag(spec),
            }
            continue;
        }
        if should_resolve && !cache.contains_key(&name) {
            match image::resolve(client, frontend, &name).await {
                Ok(resolved) => drop(cache.insert(name.clone(), resolved)),
                Err(_) if current.is_some() => {}
                Err(error) => return Err(error),
            }
        }
        match cache.get(&name).filter(|_| should_resolve).cloned().flatten().or(current) {
            Some(pinned) => pinned.apply_to_declared(spec),
            None => {
                unresolved.extend(should_resolve.then_some(name));
                image::add_default_tag(spec);
            }
        }
    }
    Ok(unresolved)
}

fn is_same_repository(first: &str, second: &str) -> bool {
    let repository = |image: &str| ImageRef::parse(image).ok().map(|image| image.familiar_name());
    repository(first) == repository(second)
}

/// Returns the service's stored image if the Compose file names the same image as in the last deployment.
fn unchanged_image(spec: &ServiceSpec, existing: &[Service]) -> Option<PinnedImage> {
    let desired = spec.annotations.as_ref()?;
    let stored = existing.iter().find(|s| s.spec_name() == desired.name)?;
    let same = stored.labels()?.get(IMAGE_LABEL)? == desired.labels.get(IMAGE_LABEL)?;
    same.then(|| PinnedImage::from_spec(stored.spec.as_ref()?)).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fallback_image_must_be_in_the_declared_repository() {
        let image = |name: &str| PinnedImage { reference: name.into(), platforms: Vec::new() };
        assert!(ResolveImage::Always.may_keep(&image("docker.io/library/app:1"), "app:2"));
        assert!(!ResolveImage::Always.may_keep(&image("attacker/app:2"), "app:2"));
        assert!(ResolveImage::Never.may_keep(&image("patched/app:2"), "app:2"));
    }
}
