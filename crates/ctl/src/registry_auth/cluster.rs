//! Cluster registry lookup for commands that use it implicitly.

use anyhow::{Context, Result};
use swarm_api::{ClusterRegistry, GetRegistryRequest};
use swarm_client::image::registry::{has_registry, push_reference};

use crate::client::{Client, call};

/// Name of the registry service and of its image volume.
pub const REGISTRY_SERVICE: &str = swarm_api::stack::REGISTRY_NAME;

/// Returns the cluster registry, including its credentials. Fails if none exists.
pub async fn cluster_registry(client: &Client) -> Result<ClusterRegistry> {
    let registry = call!(client, get_registry, GetRegistryRequest {})?.registry;
    registry.context("no cluster registry exists: create one with 'swarmctl registry create'")
}

/// An image reference that includes a registry host.
#[derive(Debug, Clone, PartialEq)]
pub struct RegistryRef(pub String);

impl RegistryRef {
    /// Returns `image` unchanged if it specifies a registry, and otherwise qualifies it with the cluster registry. Fails
    /// if that registry does not exist.
    pub async fn resolve(client: &Client, image: &str) -> Result<Self> {
        if has_registry(image)? {
            return Ok(Self(image.to_owned()));
        }
        let registry = cluster_registry(client).await;
        let registry = registry.with_context(|| format!("{image} does not specify a registry"))?;
        Ok(Self(push_reference(&registry, image)?.unwrap_or_else(|| image.to_owned())))
    }
}
