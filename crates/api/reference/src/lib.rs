//! Image references (`[host/]path[:tag][@digest]`), normalized according to Docker's rules.
//! Performs no I/O.
//!
//! Registry client crates are not used for parsing because their errors do not identify the invalid
//! component.
//!
//! In Docker:
//! <https://github.com/moby/moby/blob/v28.5.2/vendor/github.com/distribution/reference/normalize.go>.
#![forbid(unsafe_code)]

pub mod stack_tag;

use std::fmt;

const DEFAULT_HOST: &str = "docker.io";
const DEFAULT_NAMESPACE: &str = "library";
const DEFAULT_TAG: &str = "latest";
const MAX_NAME_LEN: usize = 255;
const MAX_TAG_LEN: usize = 128;
/// Number of hexadecimal digits in a SHA-256 digest.
const DIGEST_HEX_LEN: usize = 64;

/// Error returned for an invalid image reference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid image reference \"{reference}\": {reason}")]
pub struct ImageRefError {
    /// The rejected text.
    pub reference: String,
    /// The invalid component and its expected form.
    pub reason: &'static str,
}

/// Normalized image reference. For example, `busybox` becomes `docker.io/library/busybox:latest`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ImageRef {
    /// Registry host, including the port if specified.
    pub registry: String,
    /// Repository path within the registry.
    pub repository: String,
    /// Tag. `None` only if the reference has a digest.
    pub tag: Option<String>,
    /// Digest in `sha256:…` form.
    pub digest: Option<String>,
}

impl ImageRef {
    /// Parses and normalizes a reference. The error identifies the invalid component.
    pub fn parse(text: &str) -> Result<Self, ImageRefError> {
        let invalid = |reason| ImageRefError { reference: text.to_owned(), reason };
        if is_image_id(text) {
            return Err(invalid("cannot be 64 hexadecimal characters"));
        }

        let (rest, digest) = match text.split_once('@') {
            Some((_, digest)) if !digest.strip_prefix("sha256:").is_some_and(is_image_id) => {
                return Err(invalid("digest must be sha256: followed by 64 hexadecimal digits"));
            }
            Some((rest, digest)) => (rest, Some(digest.to_owned())),
            None => (text, None),
        };
        // A colon before a slash separates the registry host from its port.
        let (name, tag) = match rest.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
            _ => (rest, None),
        };

        if tag.is_some_and(|tag| !is_valid_tag(tag)) {
            return Err(invalid("tag must be 1 to 128 letters, digits, '_', '.' or '-'"));
        }
        if name.is_empty() {
            return Err(invalid("repository name is empty"));
        }

        let (registry, repository) = split_registry(name);
        if !is_valid_host(&registry) {
            return Err(invalid("invalid registry host"));
        }
        if repository.len() + registry.len() >= MAX_NAME_LEN {
            return Err(invalid("repository name exceeds 255 characters"));
        }
        if repository.bytes().any(|b| b.is_ascii_uppercase()) {
            return Err(invalid("repository name must be lowercase"));
        }
        if !repository.split('/').all(is_valid_component) {
            return Err(invalid(
                "repository name must be lowercase letters and digits, separated by '.', '_', \
                 '-' or '/'",
            ));
        }

        let tag = match (tag, &digest) {
            (Some(tag), _) => Some(tag.to_owned()),
            (None, Some(_)) => None,
            (None, None) => Some(DEFAULT_TAG.to_owned()),
        };
        Ok(Self { registry, repository, tag, digest })
    }

    /// Returns the short form that Docker displays, which omits the default registry and namespace.
    pub fn familiar(&self) -> String {
        match &self.digest {
            Some(digest) => format!("{}@{digest}", self.tagged_name()),
            None => self.tagged_name(),
        }
    }

    /// Returns a copy of the reference pinned to `digest`.
    pub fn pinned(&self, digest: &str) -> Self {
        Self { digest: Some(digest.to_owned()), ..self.clone() }
    }

    /// Returns the familiar name and the tag, without the digest.
    pub fn tagged_name(&self) -> String {
        let name = self.familiar_name();
        match &self.tag {
            Some(tag) => format!("{name}:{tag}"),
            None => name,
        }
    }

    /// Returns whether the name refers to a registry other than Docker Hub.
    pub fn has_registry_host(&self) -> bool {
        self.registry != DEFAULT_HOST
    }

    /// Returns the familiar name without a tag or digest.
    pub fn familiar_name(&self) -> String {
        if self.registry != DEFAULT_HOST {
            return format!("{}/{}", self.registry, self.repository);
        }
        let official = self.repository.strip_prefix("library/");
        official.filter(|rest| !rest.contains('/')).unwrap_or(&self.repository).to_owned()
    }
}

/// Formats the fully qualified reference, such as `docker.io/library/redis:latest`.
impl fmt::Display for ImageRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.repository)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        match &self.digest {
            Some(digest) => write!(f, "@{digest}"),
            None => Ok(()),
        }
    }
}

/// Splits a name into its registry and repository, applying Docker Hub's defaults. The first
/// component is a registry only if it cannot be part of a repository name, or is `localhost`.
fn split_registry(name: &str) -> (String, String) {
    let (host, path) = match name.split_once('/') {
        Some(("index.docker.io", path)) => (DEFAULT_HOST, path),
        Some((first, path)) if is_registry_component(first) => (first, path),
        _ => (DEFAULT_HOST, name),
    };

    let is_official = host == DEFAULT_HOST && !path.contains('/');
    let repository =
        if is_official { format!("{DEFAULT_NAMESPACE}/{path}") } else { path.to_owned() };
    (host.to_owned(), repository)
}

fn is_registry_component(component: &str) -> bool {
    component.contains(['.', ':'])
        || component == "localhost"
        || component.bytes().any(|b| b.is_ascii_uppercase())
}

/// Returns whether `text` is a full image ID without the `sha256:` prefix.
pub fn is_image_id(text: &str) -> bool {
    text.len() == DIGEST_HEX_LEN && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_valid_tag(tag: &str) -> bool {
    let is_word_char = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    !tag.is_empty()
        && tag.len() <= MAX_TAG_LEN
        && tag.bytes().next().is_some_and(is_word_char)
        && tag.bytes().all(|b| is_word_char(b) || b == b'.' || b == b'-')
}

/// Returns whether `host` is a valid `host[:port]` prefix for a reference.
pub fn is_valid_host(host: &str) -> bool {
    let (name, port) = match host.rsplit_once(':') {
        Some((name, port)) if !port.contains(']') => (name, Some(port)),
        _ => (host, None),
    };

    let is_valid_name = if let Some(v6) = name.strip_prefix('[').and_then(|n| n.strip_suffix(']')) {
        v6.parse::<std::net::Ipv6Addr>().is_ok()
    } else {
        name.split('.').all(|label| {
            !label.is_empty()
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
        })
    };
    is_valid_name && port.is_none_or(|port| port.parse::<u16>().is_ok())
}

/// Returns whether `component` consists of `[a-z0-9]` runs separated by one `.`, one or two `_`, or
/// any number of `-`.
fn is_valid_component(component: &str) -> bool {
    let alnum = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let has_valid_edges = component.starts_with(alnum) && component.ends_with(alnum);
    has_valid_edges
        && component.split(alnum).all(|separator| {
            matches!(separator, "" | "." | "_" | "__") || separator.bytes().all(|b| b == b'-')
        })
}

/// Strips the tag and digest from an image reference, without validating it.
pub fn strip_tag(name: &str) -> &str {
    let name = name.split_once('@').map_or(name, |(name, _)| name);
    match name.rsplit_once(':') {
        // A colon before a slash separates the registry host from its port.
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_references_like_docker() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (text, full, familiar) in [
            ("busybox", "docker.io library/busybox latest", "busybox:latest"),
            ("demo/web:1", "docker.io demo/web 1", "demo/web:1"),
            ("docker.io/busybox:2", "docker.io library/busybox 2", "busybox:2"),
            ("localhost:5000/a/b", "localhost:5000 a/b latest", "localhost:5000/a/b:latest"),
            ("r.example/a__b/c-d:x", "r.example a__b/c-d x", "r.example/a__b/c-d:x"),
            ("Host/a", "Host a latest", "Host/a:latest"),
            ("library/a/b", "docker.io library/a/b latest", "library/a/b:latest"),
            ("[::1]:5000/a", "[::1]:5000 a latest", "[::1]:5000/a:latest"),
        ] {
            let r = ImageRef::parse(text).unwrap();
            let tag = r.tag.clone().unwrap();
            assert_eq!(format!("{} {} {tag}", r.registry, r.repository), full, "{text}");
            assert_eq!(r.familiar(), familiar);
        }
        let pinned = ImageRef::parse(&format!("busybox:1@{digest}")).unwrap();
        assert_eq!(pinned.to_string(), format!("docker.io/library/busybox:1@{digest}"));
        assert_eq!(pinned.familiar(), format!("busybox:1@{digest}"));
        assert_eq!(pinned.tagged_name(), "busybox:1");
        assert_eq!(ImageRef::parse(&format!("busybox@{digest}")).unwrap().tag, None);
    }

    #[test]
    fn parse_error_identifies_invalid_component() {
        for (text, reason) in [
            ("", "empty"),
            (":tag", "empty"),
            ("Busybox", "lowercase"),
            ("team/Busybox", "lowercase"),
            ("app/", "lowercase"),
            ("https://x/y", "host"),
            ("-a", "lowercase"),
            (&"a".repeat(64), "64 hexadecimal"),
            ("a//b", "lowercase"),
            ("../etc/passwd", "host"),
            ("a:", "tag"),
            ("a:-x", "tag"),
            ("a@sha256:12", "digest"),
            ("host:99999/a", "host"),
            ("a b", "lowercase"),
        ] {
            let error = ImageRef::parse(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
