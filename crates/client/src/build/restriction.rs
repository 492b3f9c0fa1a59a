//! The rights of a build whose Dockerfile is controlled by the operator of a stack. See
//! `docs/design/stacks.md`.

use serde::{Deserialize, Serialize};
use swarm_api::image_access::ImagePolicy;
use swarm_api::{ApiClient, ClientRole, ImageAccess};
use swarm_reference::ImageRef;
use swarm_rpc::{GetRegistryRequest, ListStacksRequest};

use crate::{CallError, Client, call};

/// Request header with a base64-encoded [`BuildRestriction`]. An extension of the Engine API.
pub const RESTRICTION_HEADER: &str = "x-build-restriction";

/// Limits a build to the images and caches of one stack, and denies it the host's network. The node
/// enforces it.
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
    /// Whether an admin selected the source. Such a build shares no cache with those of the stack's
    /// operators.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_trusted: bool,
}

impl BuildRestriction {
    /// Returns the restriction for an operator of `stack` who may also use `images`. `client` must
    /// have the admin role.
    pub async fn for_stack(
        client: &Client,
        stack: &str,
        images: &[String],
    ) -> Result<Self, CallError> {
        let stacks = call!(client, list_stacks, ListStacksRequest::default())?.stacks;
        let registry = call!(client, get_registry, GetRegistryRequest {})?.registry;

        Ok(Self {
            stack: stack.to_owned(),
            images: images.to_vec(),
            known_stacks: stacks.into_iter().map(|stack| stack.name).collect(),
            registry_hosts: registry.unwrap_or_default().hosts,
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
