//! Pins the images of a stack's services to digests.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::object::Stored;
use swarm_api::stack::IMAGE_LABEL;
use swarm_api::{PullPolicy, Service, ServiceSpec};
use swarm_reference::ImageRef;

use crate::frontend::Frontend;
use crate::image::{self, Lookup, PinnedImage, image_mut};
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
    /// Returns whether to query the registry for an image. `is_unchanged` means that the last
    /// deployment named the same one.
    pub(super) fn should_resolve(self, is_unchanged: bool) -> bool {
        match self {
            Self::Always => true,
            Self::Changed => !is_unchanged,
            Self::Never => false,
        }
    }

    /// Returns whether a service whose label names the `declared` image may keep its `current` one.
    /// An operator can set the label on a service with any image, which must not inherit the rights
    /// of this client. The other policies are explicit requests to keep the image, as in Docker.
    fn may_keep(self, current: &PinnedImage, declared: &str) -> bool {
        self != Self::Always || is_same_repository(&current.reference, declared)
    }
}

/// Looks up the digests of images, and remembers the result for each name.
pub(super) struct Resolver<'a> {
    client: &'a Client,
    frontend: &'a dyn Frontend,
    results: BTreeMap<String, Lookup>,
    /// Warnings about the images for which a node's earlier copy is used.
    stale: BTreeSet<String>,
    /// Warnings about the images that stay as they were deployed, by the name of the image.
    kept: BTreeMap<String, String>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(client: &'a Client, frontend: &'a dyn Frontend) -> Self {
        let results = BTreeMap::new();
        Self { client, frontend, results, stale: BTreeSet::new(), kept: BTreeMap::new() }
    }

    /// Returns the warnings about the images that their registries have not resolved.
    pub(super) fn into_warnings(self) -> Vec<String> {
        self.stale.into_iter().chain(summarize_kept(self.kept)).collect()
    }

    /// Returns the pinned image, or `None` if it cannot be resolved. An image that this client may
    /// not use is an error, unless the caller has a deployed image to fall back to.
    pub(super) async fn resolve(
        &mut self,
        name: &str,
        has_fallback: bool,
    ) -> Result<Option<PinnedImage>, CallError> {
        let lookup = match self.results.get(name).cloned() {
            Some(lookup) => lookup,
            None => match image::look_up(self.client, self.frontend, name).await {
                Ok(lookup) => lookup,
                // Not remembered: another service may name the same image without having a
                // fallback.
                Err(_) if has_fallback => return Ok(None),
                Err(error) => return Err(error),
            },
        };
        self.results.insert(name.to_owned(), lookup.clone());

        if has_fallback && let Some(warning) = lookup.kept_image_warning(name) {
            // A name with a digest cannot have a newer image.
            if !name.contains('@') {
                self.kept.insert(name.to_owned(), warning);
            }
            return Ok(None);
        }

        self.stale.extend(lookup.stale_image_warning(name));
        Ok(lookup.into_image())
    }
}

/// Returns one warning for all images that are kept, because an outage of a registry affects every
/// image of a stack.
fn summarize_kept(mut warnings: BTreeMap<String, String>) -> Option<String> {
    let (_, first) = warnings.pop_first()?;
    if warnings.is_empty() {
        return Some(first);
    }

    let others: Vec<String> = warnings.into_keys().collect();
    Some(format!("{first} (also kept after a failed lookup: {})", others.join(", ")))
}

/// Pins the image of each service. Returns the images that could not be resolved.
///
/// If the Compose file still names the image of the last deployment, the service's current digest
/// is the fallback for an unreachable registry and for an image that this client is not allowed to
/// use.
pub(super) async fn pin_images(
    client: &Client,
    frontend: &dyn Frontend,
    specs: Vec<&mut ServiceSpec>,
    existing: &[Service],
    policy: ResolveImage,
    warnings: &mut Vec<String>,
) -> Result<BTreeSet<String>, CallError> {
    let mut resolver = Resolver::new(client, frontend);
    let mut unresolved = BTreeSet::new();

    for spec in specs {
        let name = image_mut(spec).clone();
        let current =
            unchanged_image(spec, existing).filter(|current| policy.may_keep(current, &name));
        let never_pulls =
            spec.container().is_some_and(|container| container.pull_policy() == PullPolicy::Never);

        let pinned = if !policy.should_resolve(current.is_some()) {
            current
        } else if never_pulls {
            select_image(image::resolve_local(client, &name).await, current)
        } else {
            let pinned = select_image(resolver.resolve(&name, current.is_some()).await?, current);
            if pinned.is_none() {
                unresolved.insert(name);
            }
            pinned
        };

        match pinned {
            Some(pinned) => pinned.apply_to_declared(spec),
            None => image::add_default_tag(spec),
        }
    }

    warnings.extend(resolver.into_warnings());
    Ok(unresolved)
}

/// Returns the `resolved` image, unless it is the `current` one without its platforms. A manager
/// that finds a loaded image on another node reports none, which would replace the tasks.
fn select_image(
    resolved: Option<PinnedImage>,
    current: Option<PinnedImage>,
) -> Option<PinnedImage> {
    match (resolved, current) {
        (Some(resolved), Some(current))
            if resolved.reference == current.reference && resolved.platforms.is_empty() =>
        {
            Some(current)
        }
        (resolved, current) => resolved.or(current),
    }
}

fn is_same_repository(first: &str, second: &str) -> bool {
    repository_of(first) == repository_of(second)
}

fn repository_of(image: &str) -> Option<String> {
    Some(ImageRef::parse(image).ok()?.familiar_name())
}

/// Returns the service's stored image if the Compose file names the same image as in the last
/// deployment.
fn unchanged_image(spec: &ServiceSpec, existing: &[Service]) -> Option<PinnedImage> {
    let desired = spec.annotations.as_ref()?;
    let stored = existing.iter().find(|service| service.spec_name() == desired.name)?;
    if stored.labels()?.get(IMAGE_LABEL)? != desired.labels.get(IMAGE_LABEL)? {
        return None;
    }

    PinnedImage::from_spec(stored.spec.as_ref()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_digest_keeps_its_platforms() {
        let image = |reference: &str, count| {
            let platforms = vec![swarm_api::Platform::default(); count];
            Some(PinnedImage { reference: reference.into(), platforms })
        };

        assert_eq!(select_image(image("a@1", 0), image("a@1", 1)), image("a@1", 1));
        assert_eq!(select_image(image("a@1", 2), image("a@1", 1)), image("a@1", 2));
        assert_eq!(select_image(image("a@2", 0), image("a@1", 1)), image("a@2", 0));
    }

    #[test]
    fn fallback_image_must_be_in_the_declared_repository() {
        let image = |name: &str| PinnedImage { reference: name.into(), platforms: Vec::new() };
        assert!(ResolveImage::Always.may_keep(&image("docker.io/library/app:1"), "app:2"));
        assert!(!ResolveImage::Always.may_keep(&image("attacker/app:2"), "app:2"));
        assert!(ResolveImage::Never.may_keep(&image("patched/app:2"), "app:2"));
    }
}
