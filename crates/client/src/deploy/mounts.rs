//! Pins the images of a stack's image mounts to digests.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::mount::Type;
use swarm_api::{Mount, Service, ServiceSpec, StackSpec};
use swarm_reference::ImageRef;

use super::{Pipeline, ServiceBuild};
use crate::{CallError, image};

/// Returns the names by which a mount can refer to the image of each build, with the index of its service. As in Compose,
/// these are the image's name and the service's key.
pub(super) fn built_names(stack: &StackSpec, builds: &[ServiceBuild]) -> BTreeMap<String, usize> {
    let names = builds.iter().flat_map(|build| {
        let names = [service_image(stack, build.index).unwrap_or_default(), build.key.as_str()];
        names.map(|name| (normalize(name), build.index))
    });
    names.collect()
}

fn service_image(stack: &StackSpec, index: usize) -> Option<&str> {
    Some(&stack.services.get(index)?.spec.as_ref()?.container()?.image)
}

fn normalize(name: &str) -> String {
    ImageRef::parse(name).map_or_else(|_| name.to_owned(), |image| image.familiar())
}

impl Pipeline<'_> {
    /// Pins the images of all image mounts, after the builds. Returns the images that could not be resolved. The fallbacks
    /// are the same as for the image of a service.
    pub(super) async fn pin_mounts(
        &self,
        stack: &mut StackSpec,
        built: &BTreeMap<String, usize>,
        existing: &[Service],
    ) -> Result<BTreeSet<String>, CallError> {
        let built_image = |index: usize| service_image(stack, index).map(str::to_owned);
        let built: BTreeMap<&String, Option<String>> =
            built.iter().map(|(name, index)| (name, built_image(*index))).collect();
        let (mut cache, mut unresolved) = (BTreeMap::new(), BTreeSet::new());
        for service in &mut stack.services {
            let Some(spec) = &mut service.spec else { continue };
            let stored = existing.iter().find(|stored| stored.spec_name() == spec.name());
            let stored = stored.and_then(|stored| stored.spec.as_ref());
            for mount in image::mounts_mut(spec) {
                let name = normalize(&mount.source);
                if let Some(Some(image)) = built.get(&name) {
                    mount.source.clone_from(image);
                    continue;
                }
                let current = unchanged_source(stored, mount);
                let should_resolve = self.resolve_image.should_resolve(current.is_some());
                if should_resolve && !cache.contains_key(&name) {
                    match image::resolve(self.client, self.frontend, &name).await {
                        Ok(found) => drop(cache.insert(name.clone(), found.map(|i| i.reference))),
                        Err(_) if current.is_some() => {}
                        Err(error) => return Err(error),
                    }
                }
                let pinned = cache.get(&name).filter(|_| should_resolve).cloned().flatten();
                let pinned = pinned.or(current);
                unresolved.extend((should_resolve && pinned.is_none()).then(|| name.clone()));
                mount.source = pinned.unwrap_or(name);
            }
        }
        Ok(unresolved)
    }
}

/// Returns the stored source of the mount if it is a pinned form of the same reference.
fn unchanged_source(stored: Option<&ServiceSpec>, mount: &Mount) -> Option<String> {
    let mut mounts = stored?.container()?.mounts.iter();
    let old = mounts.find(|old| old.r#type() == Type::Image && old.target == mount.target)?;
    let (current, requested) =
        (ImageRef::parse(&old.source).ok()?, ImageRef::parse(&normalize(&mount.source)).ok()?);
    let is_same = current == requested || ImageRef { digest: None, ..current } == requested;
    is_same.then(|| old.source.clone())
}
