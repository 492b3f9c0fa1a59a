//! Pins the images of a stack's services to digests.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::object::Stored;
use swarm_api::stack::IMAGE_LABEL;
use swarm_api::{PullPolicy, Service, ServiceSpec};
use swarm_reference::ImageRef;

use super::error::DeployError;
use crate::Client;
use crate::frontend::Frontend;
use crate::image::{self, Lookup, PinnedImage, image_mut};

/// Policy for registry lookups.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ResolveImage {
    /// Resolve on every deployment, and fail instead of using an earlier image of a tag.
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

/// The image to which a service or mount falls back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fallback {
    None,
    /// The same tag, which the nodes have yet to pull.
    Tag,
    /// An image that the tag had at an earlier deployment.
    Deployed,
}

/// Looks up the digests of images, and remembers the result for each name.
pub(super) struct Resolver<'a> {
    client: &'a Client,
    frontend: &'a dyn Frontend,
    policy: ResolveImage,
    results: BTreeMap<String, Lookup>,
    /// Warnings about the images that their registries have not resolved.
    pub(super) warnings: BTreeSet<String>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(
        client: &'a Client,
        frontend: &'a dyn Frontend,
        policy: ResolveImage,
    ) -> Self {
        Self { client, frontend, policy, results: BTreeMap::new(), warnings: BTreeSet::new() }
    }

    /// Returns the pinned image, or `None` if it cannot be resolved. An image that this client may
    /// not use is an error, unless the caller has a fallback.
    pub(super) async fn resolve(
        &mut self,
        name: &str,
        fallback: Fallback,
    ) -> Result<Option<PinnedImage>, DeployError> {
        let lookup = match self.results.get(name).cloned() {
            Some(lookup) => lookup,
            None => match image::look_up(self.client, self.frontend, name).await {
                Ok(lookup) => lookup,
                // Not remembered: another service may name the same image without having a
                // fallback.
                Err(_) if fallback != Fallback::None => return Ok(None),
                Err(error) => return Err(error.into()),
            },
        };
        self.results.insert(name.to_owned(), lookup.clone());

        if self.policy == ResolveImage::Always {
            lookup.require_current(name, fallback == Fallback::Deployed)?;
        }
        self.warnings.extend(lookup.stale_image_warning(name));
        Ok(lookup.into_image())
    }
}

/// Pins the image of each service. Returns the images that could not be resolved.
///
/// If the Compose file still names the image of the last deployment, the service's current digest
/// is the fallback for an image that this client is not allowed to use.
pub(super) async fn pin_images(
    client: &Client,
    frontend: &dyn Frontend,
    specs: Vec<&mut ServiceSpec>,
    existing: &[Service],
    policy: ResolveImage,
    warnings: &mut Vec<String>,
) -> Result<BTreeSet<String>, DeployError> {
    let mut resolver = Resolver::new(client, frontend, policy);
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
            let fallback = match &current {
                Some(current) => {
                    let is_deployed = image::is_deployed(client, spec.name(), current).await?;
                    if is_deployed { Fallback::Deployed } else { Fallback::Tag }
                }
                None => Fallback::None,
            };
            let pinned = select_image(resolver.resolve(&name, fallback).await?, current);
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

    warnings.extend(resolver.warnings);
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
