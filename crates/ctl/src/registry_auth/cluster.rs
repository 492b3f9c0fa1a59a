//! Cluster registry lookup for commands that use it implicitly.

use anyhow::{Context, Result};
use swarm_api::{ClusterRegistry, GetRegistryRequest};
use swarm_reference::ImageRef;

use crate::client::{Client, call};

/// Name of the registry service and of its image volume.
pub const REGISTRY_SERVICE: &str = swarm_api::stack::REGISTRY_NAME;
/// Label on all objects that belong to the registry.
pub const OWNER_LABEL: &str = swarm_api::stack::REGISTRY_LABEL;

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
        Self::qualify(&registry, image)
    }

    /// Returns the reference in the cluster registry, or `None` if there is no cluster registry or `image` specifies a
    /// different one.
    pub async fn in_cluster_registry(client: &Client, image: &str) -> Result<Option<Self>> {
        let registry = call!(client, get_registry, GetRegistryRequest {})?.registry;
        match registry {
            Some(registry) if registry.hosts.contains(&ImageRef::parse(image)?.registry) => {
                Ok(Some(Self(image.to_owned())))
            }
            Some(registry) if !has_registry(image)? => Self::qualify(&registry, image).map(Some),
            _ => Ok(None),
        }
    }

    fn qualify(registry: &ClusterRegistry, image: &str) -> Result<Self> {
        let image = ImageRef::parse(image)?;
        let host = registry.hosts.first().context("cluster registry has no hostname")?;
        let tag = image.tag.as_deref().unwrap_or("latest");
        Ok(Self(format!("{host}/{}:{tag}", image.familiar_name())))
    }
}

/// Returns whether `image` explicitly specifies a registry, including Docker Hub.
fn has_registry(image: &str) -> Result<bool> {
    let parsed = ImageRef::parse(image)?;
    Ok(image.starts_with(&format!("{}/", parsed.registry)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qualifies_image_with_cluster_registry() {
        let registry =
            ClusterRegistry { hosts: vec!["localhost:5000".into()], ..Default::default() };
        let qualify = |image| RegistryRef::qualify(&registry, image).unwrap().0;
        assert_eq!(qualify("web"), "localhost:5000/web:latest");
        assert_eq!(qualify("shop/web:1"), "localhost:5000/shop/web:1");
        for (image, expected) in
            [("web", false), ("shop/web", false), ("docker.io/web", true), ("r.example/a", true)]
        {
            assert_eq!(has_registry(image).unwrap(), expected, "{image}");
        }
    }
}
