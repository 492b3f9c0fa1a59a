//! Logins at registries: the commands, and the credentials that other commands send with the name of an image. And where the
//! cluster's own registry is.

pub mod cluster;
mod credentials;
mod login;
mod logout;

use anyhow::{Context, Result};
use swarm_api::RegistryAuth;
use swarm_api::image::ImageRef;

pub use login::LoginFlags;
pub use logout::LogoutFlags;

use self::credentials::Credentials;
use crate::output;

pub use cluster::RegistryRef;

/// Docker Hub, as images name it.
const DOCKER_HUB: &str = "docker.io";
/// Other names of Docker Hub that people log in to.
const DOCKER_HUB_HOSTS: [&str; 3] = ["index.docker.io", "registry-1.docker.io", "hub.docker.com"];

/// The credentials that this user has for the registry of `image`.
pub async fn auth_for(image: &str) -> Result<Option<RegistryAuth>> {
    let registry = ImageRef::parse(image)?.domain;
    blocking(move || Credentials::open()?.get(&registry)).await
}

/// Like [`auth_for`], for images that may be public: a problem with the credentials is only a warning.
pub async fn try_auth_for(image: &str) -> Option<RegistryAuth> {
    // Whoever is asked for the image says what is wrong with its name.
    ImageRef::parse(image).ok()?;
    auth_for(image).await.unwrap_or_else(|error| {
        output::diagnostic(format_args!("warning: going on without a login: {error:#}"));
        None
    })
}

/// The host of a registry, as images name it, from the address that a user gave to `login`.
fn parse_host(server: &str) -> Result<String> {
    let rest = server.split_once("://").map_or(server, |(_, rest)| rest);
    let host = rest.split('/').next().unwrap_or_default();
    if host.is_empty() || DOCKER_HUB_HOSTS.contains(&host) {
        return Ok(DOCKER_HUB.to_owned());
    }
    // Any image name will do, because only its host is used.
    let image = ImageRef::parse(&format!("{host}/image")).ok().filter(|image| image.domain == host);
    let image =
        image.with_context(|| format!("invalid registry \"{server}\": want HOST[:PORT]"))?;
    Ok(image.domain)
}

/// Reads files and runs programs in a thread that may block.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await?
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
