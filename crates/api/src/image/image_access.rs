//! Policy for the image repositories that a client with the `operator` role may use.
//!
//! The policy classifies only repository names. The digest of any image can be appended to an
//! allowed name, so the node that runs the task must also enforce the decision when it fetches the
//! image.

use swarm_reference::ImageRef;

use crate::generated::{
    ApiClient, ClientRole, ImageAccess, ImagePrefetch, RegistryAuth, Service, Task,
};
use crate::stack::policy::{Permission, PermissionKind};

/// Characters that end a stack's prefix in a repository name. Compose names built images
/// `STACK-SERVICE`.
const SEPARATORS: [char; 3] = ['/', '_', '-'];

/// Image access policy, with the cluster state that it depends on.
pub struct ImagePolicy<'a> {
    /// Names of the cluster registry, the canonical one first. Empty if there is none.
    pub registry_hosts: &'a [String],
    /// Names of the known stacks.
    pub stacks: Vec<&'a str>,
}

impl ImagePolicy<'_> {
    /// Returns the sources from which the client's services may fetch `image`.
    pub fn access(&self, client: &ApiClient, image: &ImageRef) -> ImageAccess {
        if client.role() == ClientRole::Admin {
            ImageAccess::Any
        } else if self.is_explicitly_allowed(client, image)
            || self.is_allowed_by_default(client, image)
        {
            ImageAccess::Repository
        } else {
            ImageAccess::Registry
        }
    }

    /// Returns whether the image's name refers to the cluster registry.
    pub fn is_in_cluster_registry(&self, image: &ImageRef) -> bool {
        self.registry_hosts.contains(&image.registry)
    }

    /// Returns the permission that allows exactly the repository of `image`.
    pub fn permission_for(&self, image: &ImageRef) -> Permission {
        let name = match self.registry_hosts.first() {
            Some(host) if self.is_in_cluster_registry(image) => {
                format!("{host}/{}", image.repository)
            }
            _ => image.familiar_name(),
        };
        Permission::new(PermissionKind::Image, name)
    }

    /// Returns whether the repository matches one of the patterns that the policies of the client's
    /// stacks allow.
    fn is_explicitly_allowed(&self, client: &ApiClient, image: &ImageRef) -> bool {
        let name = self.permission_for(image).value;
        client.images.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == *pattern,
        })
    }

    /// Returns whether the repository belongs to one of the client's stacks, or is shared by all
    /// stacks.
    fn is_allowed_by_default(&self, client: &ApiClient, image: &ImageRef) -> bool {
        let is_hub = !image.has_registry_host();
        if !is_hub && !self.is_in_cluster_registry(image) {
            return false;
        }

        let name = if is_hub { image.familiar_name() } else { image.repository.clone() };

        // If the stacks `shop` and `shop-eu` exist, `shop-eu-web` belongs to the longer name.
        let stacks = self.stacks.iter().copied().chain(client.stacks.iter().map(String::as_str));
        match stacks.filter(|stack| owns_repository(stack, &name)).max_by_key(|stack| stack.len()) {
            Some(owner) => client.may_change(owner),
            // No known stack owns the name. Docker Hub names without a separator are shared, but a
            // name with one may belong to a stack that is not currently deployed.
            None => is_hub && !name.contains(SEPARATORS),
        }
    }
}

/// Returns whether `repository` has the name of `stack`, alone or as a prefix.
pub fn owns_repository(stack: &str, repository: &str) -> bool {
    let Some(rest) = repository.strip_prefix(stack) else { return false };
    !stack.is_empty() && (rest.is_empty() || rest.starts_with(SEPARATORS))
}

/// Returns whether `pattern` is a repository name in its short form, or a prefix of one followed by
/// `*`.
pub fn is_valid_pattern(pattern: &str) -> bool {
    let sample_name =
        pattern.strip_suffix('*').map_or(pattern.to_owned(), |start| format!("{start}x"));
    ImageRef::parse(&sample_name).is_ok_and(|image| image.familiar_name() == sample_name)
}

/// Returns the repository of `image` in the form of [`Service::auth_repositories`].
pub fn repository_of(image: &ImageRef) -> String {
    format!("{}/{}", image.registry, image.repository)
}

impl RegistryAuth {
    /// Returns whether the credentials may be used to fetch `image`.
    pub fn applies_to(&self, image: &ImageRef) -> bool {
        self.registry == image.registry
            && (self.repositories.is_empty() || self.repositories.contains(&repository_of(image)))
    }
}

impl Service {
    /// Returns the credentials for the service's tasks, limited to the repositories that they were
    /// given for.
    pub fn limited_registry_auth(&self) -> Option<RegistryAuth> {
        let auth = self.registry_auth.clone()?;
        Some(RegistryAuth { repositories: self.auth_repositories.clone(), ..auth })
    }

    /// Returns the sources from which the service's tasks may fetch `image`.
    pub fn image_access_for(&self, image: &str) -> ImageAccess {
        let Some(stored) = self.image_access.get(image) else { return ImageAccess::Any };
        ImageAccess::try_from(*stored).unwrap_or(ImageAccess::Registry)
    }
}

impl ImagePrefetch {
    /// Returns the sources from which the image may be fetched. Unlike [`Self::access`], this treats
    /// an unknown value as the most restrictive one.
    pub fn allowed_sources(&self) -> ImageAccess {
        ImageAccess::try_from(self.access).unwrap_or(ImageAccess::Registry)
    }
}

impl Task {
    /// Returns the sources from which the task may fetch `image`, or `None` if it does not use that
    /// image.
    pub fn image_access_for(&self, image: &str) -> Option<ImageAccess> {
        let container = self.container()?;
        let stored = if container.image == image {
            self.image_access
        } else if container.mounted_images().any(|mounted| mounted == image) {
            self.mount_image_access.get(image).copied().unwrap_or_default()
        } else {
            return None;
        };
        Some(ImageAccess::try_from(stored).unwrap_or(ImageAccess::Registry))
    }

    /// Returns the request to fetch `image` for the task's replacement, if there is one.
    pub fn image_prefetch(&self, image: &str) -> Option<&ImagePrefetch> {
        self.prefetch_images.iter().find(|prefetch| prefetch.reference == image)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_may_use_stack_official_and_granted_repositories() {
        let hosts = ["localhost:5000".to_owned(), "m1:5000".to_owned()];
        let rule = ImagePolicy { registry_hosts: &hosts, stacks: vec!["", "bank", "shop_db"] };
        let client = ApiClient {
            role: ClientRole::Operator.into(),
            stacks: vec!["shop".into()],
            images: vec!["localhost:5000/base/*".into(), "node-exporter".into()],
            ..ApiClient::default()
        };
        let access = |name: &str| rule.access(&client, &ImageRef::parse(name).unwrap());
        let allowed = "busybox docker.io/library/nginx:1 shop shop/web:1 shop_web shop-web \
                       localhost:5000/shop/web m1:5000/shop-web m1:5000/base/java node-exporter:v9";
        for name in allowed.split(' ') {
            assert_eq!(access(name), ImageAccess::Repository, "{name}");
        }
        let denied = "bank bank/private bank_api blog-web shopping/cart shop_db/postgres \
                      library/shop/web node-exporter2 localhost:5000/busybox m1:5000/bank/api \
                      localhost:5001/shop/web ghcr.io/shop/web";
        for name in denied.split(' ') {
            assert_eq!(access(name), ImageAccess::Registry, "{name}");
        }
    }

    #[test]
    fn patterns_are_names_or_prefixes_without_tags() {
        for pattern in ["*", "nginx", "base/*", "ghcr.io/team/*", "localhost:5000/base-*"] {
            assert!(is_valid_pattern(pattern), "{pattern}");
        }
        for pattern in ["", "nginx:1", "*/web", "docker.io/team/web", "localhost:5000*", "Team"] {
            assert!(!is_valid_pattern(pattern), "{pattern}");
        }
    }
}
