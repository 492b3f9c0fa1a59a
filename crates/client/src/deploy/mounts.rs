//! Pins the images of a stack's image mounts to digests.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::container::mount::Type;
use swarm_api::{Mount, Service, ServiceSpec, StackSpec};
use swarm_reference::ImageRef;

use super::error::DeployError;
use super::pin::{Fallback, Resolver};
use super::{Pipeline, ServiceBuild};
use crate::image;

/// Returns the names by which a mount can refer to the image of each build, with the index of its
/// service. As in Compose, these are the image's name and the service's key.
pub(super) fn built_names(stack: &StackSpec, builds: &[ServiceBuild]) -> BTreeMap<String, usize> {
    let mut names = BTreeMap::new();
    for build in builds {
        let image = service_image(stack, build.index).unwrap_or_default();
        names.insert(normalize(image), build.index);
        names.insert(normalize(&build.key), build.index);
    }
    names
}

pub(super) fn service_image(stack: &StackSpec, index: usize) -> Option<&str> {
    Some(&stack.services.get(index)?.spec.as_ref()?.container()?.image)
}

pub(super) fn normalize(name: &str) -> String {
    match ImageRef::parse(name) {
        Ok(image) => image.familiar(),
        Err(_) => name.to_owned(),
    }
}

impl Pipeline<'_> {
    /// Pins the images of all image mounts, after the builds. Returns the images that could not be
    /// resolved. The fallbacks are the same as for the image of a service.
    pub(super) async fn pin_mounts(
        &self,
        stack: &mut StackSpec,
        built: &BTreeMap<String, usize>,
        existing: &[Service],
        warnings: &mut Vec<String>,
    ) -> Result<BTreeSet<String>, DeployError> {
        let mut built_images = BTreeMap::new();
        for (name, index) in built {
            if let Some(image) = service_image(stack, *index) {
                built_images.insert(name, image.to_owned());
            }
        }

        let mut resolver = Resolver::new(self.client, self.frontend, self.resolve_image);
        let mut unresolved = BTreeSet::new();
        for service in &mut stack.services {
            let Some(spec) = &mut service.spec else { continue };
            let stored = existing.iter().find(|stored| stored.spec_name() == spec.name());
            let stored = stored.and_then(|stored| stored.spec.as_ref());

            for mount in image::mounts_mut(spec) {
                let name = normalize(&mount.source);
                if let Some(image) = built_images.get(&name) {
                    mount.source.clone_from(image);
                    continue;
                }

                let current = unchanged_source(stored, mount);
                if !self.resolve_image.should_resolve(current.is_some()) {
                    mount.source = current.unwrap_or(name);
                    continue;
                }

                let fallback = match &current {
                    Some(source) if source.contains('@') => Fallback::Deployed,
                    Some(_) => Fallback::Tag,
                    None => Fallback::None,
                };
                let resolved = resolver.resolve(&name, fallback).await?;
                match resolved.map(|image| image.reference).or(current) {
                    Some(pinned) => mount.source = pinned,
                    None => {
                        unresolved.insert(name.clone());
                        mount.source = name;
                    }
                }
            }
        }

        warnings.extend(resolver.warnings);
        Ok(unresolved)
    }
}

/// Returns the stored source of the mount if it is a pinned form of the same reference.
fn unchanged_source(stored: Option<&ServiceSpec>, mount: &Mount) -> Option<String> {
    let mut mounts = stored?.container()?.mounts.iter();
    let old = mounts.find(|old| old.r#type() == Type::Image && old.target == mount.target)?;

    let current = ImageRef::parse(&old.source).ok()?;
    let requested = ImageRef::parse(&normalize(&mount.source)).ok()?;
    let is_same = current == requested || ImageRef { digest: None, ..current } == requested;
    is_same.then(|| old.source.clone())
}
