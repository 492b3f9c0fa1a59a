//! Registry authentication: the `login` and `logout` commands, credential lookup for images, and
//! name resolution for the cluster registry.

pub mod cluster;
mod credentials;
mod login;
mod logout;

use anyhow::{Context, Result};
use swarm_api::RegistryAuth;
use swarm_client::image::docker_config::registry_host;
use swarm_reference::ImageRef;
use tokio::task::spawn_blocking;

pub use login::LoginFlags;
pub use logout::LogoutFlags;

use self::credentials::CredentialStore;
use crate::output;

pub use cluster::RegistryRef;

/// Returns the user's stored credentials for the registry of `image`.
pub async fn auth_for(image: &str) -> Result<Option<RegistryAuth>> {
    let registry = ImageRef::parse(image)?.registry;
    spawn_blocking(move || CredentialStore::open()?.get(&registry)).await?
}

/// Returns the credentials for the first image of `spec` that has any. A service stores the
/// credentials of one registry.
pub async fn auth_for_service(spec: &swarm_api::ServiceSpec) -> Result<Option<RegistryAuth>> {
    let images: Vec<&str> =
        spec.container().into_iter().flat_map(|container| container.images()).collect();
    for image in images {
        if let Some(auth) = auth_for(image).await? {
            return Ok(Some(auth));
        }
    }
    Ok(None)
}

/// Like [`auth_for`], but only warns if the credentials cannot be read, because the image may be
/// public.
pub async fn try_auth_for(image: &str) -> Option<RegistryAuth> {
    // An invalid reference is reported by the request that uses it.
    ImageRef::parse(image).ok()?;
    auth_for(image).await.unwrap_or_else(|error| {
        output::warning(format_args!("continuing without registry credentials: {error:#}"));
        None
    })
}

/// Normalizes a `login` server address to the registry host used in image references.
pub fn parse_host(server: &str) -> Result<String> {
    registry_host(server)
        .with_context(|| format!("invalid registry \"{server}\": expected HOST[:PORT]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_registry_address_to_host() {
        for (server, host) in [
            ("r.example:5000", "r.example:5000"),
            ("https://r.example/v2/", "r.example"),
            ("localhost:5000", "localhost:5000"),
            ("https://index.docker.io/v1/", "docker.io"),
            ("docker.io", "docker.io"),
        ] {
            assert_eq!(parse_host(server).unwrap(), host, "{server}");
        }
        for invalid in ["a b", "user@r.example", "r.example:port", "team"] {
            let error = parse_host(invalid).unwrap_err().to_string();
            assert!(error.starts_with("invalid registry"), "{error}");
        }
    }
}
