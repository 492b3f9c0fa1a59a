//! The images of the cluster registry that services, tasks and retained revisions reference.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::object::Stored;
use swarm_api::stack::namespace;
use swarm_api::{
    ContainerSpec, RegistryImageName, RegistryImageUse, Service, ServiceSpec, StackManifest, Task,
};
use swarm_raft_store::View;
use swarm_reference::ImageRef;

/// Maximum number of users that are listed for one reference.
const MAX_USERS: usize = 5;
/// Port of a registry host that has none.
const HTTPS_PORT: &str = "443";
const DOCKER_HUB: &str = "docker.io";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Service,
    Task,
    ServiceRevision,
    StackRevision,
    Admission,
}

/// Names of the users of each reference, with the most direct kind of use.
#[derive(Default)]
struct Users<'a>(BTreeMap<&'a str, BTreeSet<(Kind, &'a str)>>);

impl<'a> Users<'a> {
    fn add(&mut self, container: Option<&'a ContainerSpec>, kind: Kind, name: &'a str) {
        for image in container.into_iter().flat_map(ContainerSpec::images) {
            let users = self.0.entry(image).or_default();
            // A use is omitted if a service that was added earlier explains it.
            let is_implied = match kind {
                Kind::Service | Kind::Admission => false,
                Kind::Task | Kind::ServiceRevision => users.contains(&(Kind::Service, name)),
                Kind::StackRevision => {
                    users.first().is_some_and(|(kind, _)| *kind == Kind::Service)
                }
            };
            if !is_implied && users.len() < MAX_USERS {
                users.insert((kind, name));
            }
        }
    }

    fn collect(view: &'a View) -> Self {
        let mut users = Self::default();

        for service in view.all::<Service>() {
            let container = service.spec.as_ref().and_then(ServiceSpec::container);
            users.add(container, Kind::Service, service.name());
        }
        for task in view.all::<Task>().filter(|task| !task.is_terminal()) {
            users.add(task.container(), Kind::Task, task.service_name());
        }

        for service in view.all::<Service>() {
            let history = service.history.iter().map(|revision| revision.spec.as_ref());
            for spec in history.chain([service.previous_spec.as_ref()]) {
                users.add(
                    spec.and_then(ServiceSpec::container),
                    Kind::ServiceRevision,
                    service.name(),
                );
            }
        }

        for manifest in view.all::<StackManifest>() {
            let stack = namespace(manifest.annotations.as_ref());
            for service in &manifest.services {
                let container = service.spec.as_ref().and_then(ServiceSpec::container);
                users.add(container, Kind::StackRevision, stack);
            }
        }

        users
    }
}

/// Returns the image references in `view`, for all registries.
pub fn references(view: &View) -> impl Iterator<Item = &str> {
    Users::collect(view).0.into_keys()
}

/// Returns the references to the cluster registry in `view` and among the `pending` images of
/// admissions.
pub fn collect(view: &View, pending: &[String]) -> Vec<RegistryImageUse> {
    let Users(mut users_by_image) = Users::collect(view);
    for image in pending {
        users_by_image.entry(image).or_insert_with(|| [(Kind::Admission, "")].into());
    }

    let hosts = view.cluster().map_or(&[][..], super::hosts);
    let mut uses = Vec::new();
    for (reference, users) in users_by_image {
        let Ok(image) = ImageRef::parse(reference) else { continue };
        if let Some(image) = stored_name(image, hosts) {
            let users = users.into_iter().map(|(kind, name)| describe(kind, name)).collect();
            uses.push(RegistryImageUse { image: Some(image), users });
        }
    }
    uses
}

/// Returns the name that `image` may have in the registry at `hosts`. Any other host can be a proxy
/// for the registry. A digest then still identifies the image, but a tag does not.
fn stored_name(image: ImageRef, hosts: &[String]) -> Option<RegistryImageName> {
    let is_own = hosts.iter().any(|own| is_alias(&image.registry, own));
    let may_be_proxy = image.registry != DOCKER_HUB;
    let name = super::to_name(image);
    if is_own {
        return Some(name);
    }

    let is_pinned = !name.digest.is_empty();
    (may_be_proxy && is_pinned).then(|| RegistryImageName { tag: String::new(), ..name })
}

/// Returns whether `host` may reach the registry at `own`. Any name with its port does, because
/// every node publishes the port. Its name without a port does if the registry, or a proxy for it,
/// listens on port 443.
fn is_alias(host: &str, own: &str) -> bool {
    let Some((name, port)) = own.rsplit_once(':') else { return host == own };
    host.eq_ignore_ascii_case(name)
        || host.rsplit_once(':').is_some_and(|(_, other)| other == port)
        || (port == HTTPS_PORT && !host.contains(':') && host != DOCKER_HUB)
}

fn describe(kind: Kind, name: &str) -> String {
    match kind {
        Kind::Service => format!("service {name}"),
        Kind::Task => format!("a task of service {name}"),
        Kind::ServiceRevision => format!("a revision of service {name}"),
        Kind::StackRevision => format!("a revision of stack {name}"),
        Kind::Admission => "a deployment that is being verified".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_protects_an_image_behind_a_proxy_with_any_name() {
        let hosts = ["m1:5000".to_owned()];
        let name = |reference: &str| stored_name(ImageRef::parse(reference).unwrap(), &hosts);
        let digest = format!("sha256:{}", "a".repeat(64));

        let pinned = name(&format!("images.example.com/shop/api:1@{digest}"));
        let repository = "shop/api".into();
        assert_eq!(pinned, Some(RegistryImageName { repository, tag: String::new(), digest }));
        assert_eq!(name("images.example.com/shop/api:1"), None);
    }

    #[test]
    fn host_without_a_port_can_be_the_registry() {
        assert!(is_alias("worker:5000", "m1:5000") && !is_alias("m1:5001", "m1:5000"));
        assert!(is_alias("registry.example.com", "registry.example.com:5000"));
        assert!(!is_alias("ghcr.io", "registry.example.com:5000"));
        assert!(is_alias("worker.example.com", "m1:443") && !is_alias("docker.io", "m1:443"));
    }
}
