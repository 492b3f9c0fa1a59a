//! Where the cluster's own registry is, for commands that use it by themselves.

use anyhow::{Context, Result};
use swarm_api::image::ImageRef;
use swarm_api::{ClusterRegistry, GetRegistryRequest};

use crate::client::{Client, call};

/// Name of the service that runs it, and of the volume with its images.
pub const NAME: &str = swarm_api::stack::REGISTRY_NAME;
/// Label of what belongs to it.
pub const LABEL: &str = swarm_api::stack::REGISTRY_LABEL;

/// The registry with its login.
pub async fn cluster_registry(client: &Client) -> Result<ClusterRegistry> {
    let registry = call!(client, get_registry, GetRegistryRequest {})?.registry;
    registry.context("the swarm has no registry: make one with 'swarmctl registry create'")
}

/// A name for an image in a registry.
#[derive(Debug, Clone, PartialEq)]
pub struct RegistryRef(pub String);

impl RegistryRef {
    /// The name itself if it says a registry, else that in the cluster's own one. Fails if there is none.
    pub async fn resolve(client: &Client, image: &str) -> Result<Self> {
        if has_registry(image)? {
            return Ok(Self(image.to_owned()));
        }
        let registry = cluster_registry(client).await;
        let registry = registry.with_context(|| format!("{image} names no registry"))?;
        Self::qualify(&registry, image)
    }

    /// The name in the cluster's own registry if there is one, and if the image's name says no other.
    pub async fn in_cluster_registry(client: &Client, image: &str) -> Result<Option<Self>> {
        let registry = call!(client, get_registry, GetRegistryRequest {})?.registry;
        match registry {
            Some(registry) if registry.hosts.contains(&ImageRef::parse(image)?.domain) => {
                Ok(Some(Self(image.to_owned())))
            }
            Some(registry) if !has_registry(image)? => Self::qualify(&registry, image).map(Some),
            _ => Ok(None),
        }
    }

    fn qualify(registry: &ClusterRegistry, image: &str) -> Result<Self> {
        let image = ImageRef::parse(image)?;
        let host = registry.hosts.first().context("the registry has no name")?;
        let tag = image.tag.as_deref().unwrap_or("latest");
        Ok(Self(format!("{host}/{}:{tag}", image.familiar_name())))
    }
}

/// Whether a name says the registry, be it Docker Hub.
fn has_registry(image: &str) -> Result<bool> {
    let parsed = ImageRef::parse(image)?;
    Ok(image.starts_with(&format!("{}/", parsed.domain)))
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
