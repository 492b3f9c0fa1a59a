//! The rights of a build whose Dockerfile is controlled by an operator or a followed repository.
//! See `docs/design/images.md`.

use serde::{Deserialize, Serialize};
use swarm_api::image::image_access::ImagePolicy;
use swarm_api::stack::policy::{PermissionKind, grant_command};
use swarm_api::stack::quota::UNLIMITED;
use swarm_api::{ApiClient, ClientRole, ImageAccess, StackPolicy};
use swarm_reference::ImageRef;
use swarm_reference::stack_tag::{OPERATOR_TAG, REPOSITORY_TAG};
use swarm_rpc::{GetClusterRequest, ListStacksRequest};
use tonic::Status;

use crate::{CallError, Client, call};

/// Request header with a base64-encoded [`BuildRestriction`]. An extension of the Engine API, which
/// is ignored for operators.
pub const RESTRICTION_HEADER: &str = "x-build-restriction";

/// Limits a build to the images, caches, nodes and quota of one stack, and denies it the host's
/// network. The node enforces it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BuildRestriction {
    pub stack: String,
    /// Additional repositories that the build may use, in the format of `ApiClient.images`.
    pub images: Vec<String>,
    /// Names of all stacks, which own the repositories with their prefix.
    pub known_stacks: Vec<String>,
    /// Names of the cluster registry.
    pub registry_hosts: Vec<String>,
    /// Placement constraints that the building node must satisfy.
    pub constraints: Vec<String>,
    /// Memory limit of the steps in bytes.
    pub memory_bytes: Option<u64>,
    /// CPU limit of the steps in billionths of a CPU.
    pub nano_cpus: Option<u64>,
    /// Whether an admin selected the source. Such a build shares no cache with those of the stack's
    /// operators.
    pub is_trusted: bool,
}

impl BuildRestriction {
    /// Returns the restriction for `stack`, which has `policy`. Fails unless that allows builds.
    pub async fn for_stack(
        client: &Client,
        stack: &str,
        policy: &StackPolicy,
    ) -> Result<Self, CallError> {
        if !policy.allows(PermissionKind::Builds) {
            let command = grant_command(stack, &[PermissionKind::Builds.into()]);
            return Err(CallError::Rejected(Status::permission_denied(format!(
                "stack {stack} is not allowed to build or push images: an admin can allow it with \
                 '{command}'"
            ))));
        }

        let stacks = call!(client, list_stacks, ListStacksRequest::default())?.stacks;
        let cluster = call!(client, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default();

        // A stack owns its repositories from the time that it has a policy.
        let mut known_stacks: Vec<String> = stacks.into_iter().map(|stack| stack.name).collect();
        known_stacks.extend(cluster.stack_policies.into_keys());

        let quota = policy.quota.unwrap_or_default();
        Ok(Self {
            stack: stack.to_owned(),
            images: policy.values(PermissionKind::Image).map(str::to_owned).collect(),
            known_stacks,
            registry_hosts: cluster.registry.unwrap_or_default().hosts,
            constraints: policy.constraints.clone(),
            memory_bytes: quota.memory_bytes.filter(|limit| *limit != UNLIMITED),
            nano_cpus: quota.nano_cpus.filter(|limit| *limit != UNLIMITED),
            is_trusted: false,
        })
    }

    /// Returns whether the build may use the node's cached images and credentials for the
    /// repository of `image`.
    pub fn allows_repository(&self, image: &ImageRef) -> bool {
        let operator = ApiClient {
            role: ClientRole::Operator.into(),
            stacks: vec![self.stack.clone()],
            images: self.images.clone(),
            ..ApiClient::default()
        };
        let stacks = self.known_stacks.iter().map(String::as_str).collect();
        let policy = ImagePolicy { registry_hosts: &self.registry_hosts, stacks };

        policy.access(&operator, image) == ImageAccess::Repository
    }
}

/// Returns the stack whose operators may give an image the name `image`, if there is one. Only a
/// slash ends the stack's name, so no stack that is created later can own the repository.
pub fn stack_of_name(registry_hosts: &[String], image: &ImageRef) -> Option<String> {
    let tag = image.tag.as_deref();
    let repository = if registry_hosts.contains(&image.registry) && tag != Some(REPOSITORY_TAG) {
        image.repository.clone()
    } else if !image.has_registry_host() && tag == Some(OPERATOR_TAG) {
        image.familiar_name()
    } else {
        return None;
    };
    repository.split_once('/').map(|(stack, _)| stack.to_owned())
}

/// Returns whether `client` has a role other than admin, so that its builds are restricted.
pub async fn is_operator(client: &Client) -> Result<bool, CallError> {
    let caller = call!(client, get_cluster, GetClusterRequest {})?.caller;
    Ok(caller.is_some_and(|caller| caller.role() != ClientRole::Admin))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_names_only_images_that_shadow_no_other() {
        let hosts = ["localhost:5000".to_owned(), "m1:5000".to_owned()];
        let stack = |name: &str| stack_of_name(&hosts, &ImageRef::parse(name).unwrap());

        for name in ["localhost:5000/shop/web", "m1:5000/shop/a/b:2", "shop/web:swarm-operator"] {
            assert_eq!(stack(name).as_deref(), Some("shop"), "{name}");
        }
        for name in [
            "shop/web",
            "shop/web:swarm-build",
            "localhost:5000/shop/web:swarm-build",
            "localhost:5000/shop",
            "localhost:5000/shop-web",
            "localhost:5001/shop/web",
            "library/nginx:swarm-operator",
            "ghcr.io/shop/web:swarm-operator",
        ] {
            assert_eq!(stack(name), None, "{name}");
        }
    }
}
