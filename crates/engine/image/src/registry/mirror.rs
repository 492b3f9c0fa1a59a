//! Registry mirror configuration.

use std::str::FromStr;

use swarm_reference::is_valid_host;

use super::DOCKER_HUB;

/// Alternative source for a registry's images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirror {
    /// Mirrored registry, as written in image references.
    pub registry: String,
    /// Mirror address in `HOST[:PORT]` form.
    pub host: String,
    /// Whether to use plain HTTP.
    pub plain_http: bool,
}

impl Mirror {
    /// Returns the URL of the mirror, with a trailing slash.
    pub fn url(&self) -> String {
        format!("{}://{}/", if self.plain_http { "http" } else { "https" }, self.host)
    }
}

/// The text does not describe a [`Mirror`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMirror {
    /// Omits the text, which contains a password.
    #[error("expected [REGISTRY=]https://HOST[:PORT] without credentials")]
    HasCredentials,
    #[error("expected [REGISTRY=]https://HOST[:PORT], got \"{text}\"")]
    Malformed { text: String },
}

impl FromStr for Mirror {
    type Err = InvalidMirror;

    /// Parses `https://HOST[:PORT]`, which mirrors Docker Hub, or `REGISTRY=https://HOST[:PORT]`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.contains('@') {
            return Err(InvalidMirror::HasCredentials);
        }

        let (registry, url) = text.split_once('=').unwrap_or((DOCKER_HUB, text));
        let (scheme, host) = url.split_once("://").unwrap_or_default();
        let host = host.trim_end_matches('/');
        if !["http", "https"].contains(&scheme) || !is_valid_host(host) || !is_valid_host(registry)
        {
            return Err(InvalidMirror::Malformed { text: text.to_owned() });
        }

        Ok(Self {
            registry: registry.to_owned(),
            host: host.to_owned(),
            plain_http: scheme == "http",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirror_defaults_to_docker_hub() {
        let mirror = |text: &str| text.parse::<Mirror>();
        let hub = mirror("https://mirror.example:5000/").unwrap();
        assert_eq!(
            (hub.registry.as_str(), hub.host.as_str()),
            ("docker.io", "mirror.example:5000")
        );
        let other = mirror("ghcr.io=http://10.0.0.1").unwrap();
        assert!(other.plain_http && other.registry == "ghcr.io");
        for invalid in ["mirror.example", "ftp://a", "https://a/b", "=https://a"] {
            assert!(
                mirror(invalid).unwrap_err().to_string().contains("expected [REGISTRY=]"),
                "{invalid}"
            );
        }
    }
}
