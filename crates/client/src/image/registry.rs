//! Image names in the cluster registry.

use swarm_api::ClusterRegistry;
use swarm_reference::{ImageRef, ImageRefError};

use super::error::ImageError;

/// Returns the reference to which `image` is pushed in the cluster registry, or `None` if it
/// specifies another registry.
pub fn push_reference(
    registry: &ClusterRegistry,
    image: &str,
) -> Result<Option<String>, ImageError> {
    let parsed = ImageRef::parse(image)?;
    if has_registry(image)? {
        return Ok(registry.hosts.contains(&parsed.registry).then(|| image.to_owned()));
    }

    let Some(host) = registry.hosts.first() else {
        return Err(ImageError::Failed("cluster registry has no hostname".to_owned()));
    };

    let tag = parsed.tag.as_deref().unwrap_or("latest");
    Ok(Some(format!("{host}/{}:{tag}", parsed.familiar_name())))
}

/// Returns whether `image` explicitly specifies a registry, including Docker Hub.
pub fn has_registry(image: &str) -> Result<bool, ImageRefError> {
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
        for (image, expected) in [
            ("web", Some("localhost:5000/web:latest")),
            ("shop/web:1", Some("localhost:5000/shop/web:1")),
            ("localhost:5000/web", Some("localhost:5000/web")),
            ("docker.io/web", None),
            ("r.example/a", None),
        ] {
            assert_eq!(push_reference(&registry, image).unwrap().as_deref(), expected, "{image}");
        }
    }
}
