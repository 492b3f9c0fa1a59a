//! Image references of the form `[domain/]path[:tag][@digest]`, following the reference grammar of the OCI distribution
//! specification. References are normalized as in Docker: `redis` becomes `docker.io/library/redis:latest`.
//!
//! The parser is custom because registry client libraries provide neither Docker's error messages nor its short
//! (`familiar`) form, both of which are user-visible.

use std::fmt::{Display, Formatter};
use std::sync::LazyLock;

use regex::Regex;

const DEFAULT_DOMAIN: &str = "docker.io";
const OFFICIAL_PREFIX: &str = "library/";
/// Maximum length of the name (domain and path).
const MAX_NAME_LEN: usize = 255;

/// A normalized image reference.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ImageRef {
    /// Registry host, including the port if specified.
    pub domain: String,
    /// Repository within the registry.
    pub path: String,
    /// Tag. `None` only if the reference has a digest and no tag.
    pub tag: Option<String>,
    /// Digest in the form `sha256:…`.
    pub digest: Option<String>,
}

/// Error returned for an invalid image reference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImageRefError {
    /// The reference does not match the grammar.
    #[error("invalid image reference \"{0}\": expected [host[:port]/]name[:tag][@sha256:digest]")]
    Format(String),
    /// The repository name contains uppercase letters.
    #[error("invalid image reference \"{0}\": repository name must be lowercase")]
    Uppercase(String),
    /// The reference consists of 64 hexadecimal digits and is ambiguous with an image ID.
    #[error("invalid image reference \"{0}\": cannot be 64 hexadecimal characters")]
    AmbiguousWithId(String),
}

static REFERENCE_PATTERN: LazyLock<Regex> = LazyLock::new(|| {
    let component = "[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*";
    let label = "(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])";
    let domain = format!(r"(?:{label}(?:\.{label})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?");
    let pattern = format!(
        "^(?P<domain>{domain})/(?P<path>{component}(?:/{component})*)(?::(?P<tag>[0-9A-Za-z_]\
         [0-9A-Za-z_.-]{{0,127}}))?(?:@(?P<digest>sha256:[0-9a-f]{{64}}))?$"
    );
    #[expect(clippy::expect_used, reason = "the pattern is a constant covered by tests")]
    Regex::new(&pattern).expect("regex should be valid")
});

impl ImageRef {
    /// Parses and normalizes an image reference.
    pub fn parse(text: &str) -> Result<Self, ImageRefError> {
        if text.len() == 64 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(ImageRefError::AmbiguousWithId(text.into()));
        }
        let (domain, rest) = split_domain(text);
        let path = if domain == DEFAULT_DOMAIN && !rest.contains('/') {
            format!("{OFFICIAL_PREFIX}{rest}")
        } else {
            rest.to_owned()
        };
        let repository = path.split(['@']).next().unwrap_or_default();
        let repository = repository.split(':').next().unwrap_or_default();
        if repository.bytes().any(|b| b.is_ascii_uppercase()) {
            return Err(ImageRefError::Uppercase(text.into()));
        }
        let full_name = format!("{domain}/{path}");
        let parts = REFERENCE_PATTERN
            .captures(&full_name)
            .ok_or_else(|| ImageRefError::Format(text.into()))?;
        let group = |name| parts.name(name).map(|m| m.as_str().to_owned());
        let (domain, path) =
            (group("domain").unwrap_or_default(), group("path").unwrap_or_default());
        if domain.len() + 1 + path.len() > MAX_NAME_LEN {
            return Err(ImageRefError::Format(text.into()));
        }
        let (mut tag, digest) = (group("tag"), group("digest"));
        if tag.is_none() && digest.is_none() {
            tag = Some("latest".into());
        }
        Ok(Self { domain, path, tag, digest })
    }

    /// Returns the short form displayed by Docker, without the default registry and `library/`.
    pub fn familiar(&self) -> String {
        let mut text = self.familiar_name();
        if let Some(tag) = &self.tag {
            text = format!("{text}:{tag}");
        }
        match &self.digest {
            Some(digest) => format!("{text}@{digest}"),
            None => text,
        }
    }

    /// Returns the short name without tag or digest.
    pub fn familiar_name(&self) -> String {
        if self.domain != DEFAULT_DOMAIN {
            return format!("{}/{}", self.domain, self.path);
        }
        self.path.strip_prefix(OFFICIAL_PREFIX).unwrap_or(&self.path).to_owned()
    }

    /// Returns a copy of the reference pinned to `digest`.
    pub fn pinned(&self, digest: &str) -> Self {
        Self { digest: Some(digest.to_owned()), ..self.clone() }
    }
}

/// Formats the fully qualified reference, such as `docker.io/library/redis:latest`.
impl Display for ImageRef {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.domain, self.path)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        match &self.digest {
            Some(digest) => write!(f, "@{digest}"),
            None => Ok(()),
        }
    }
}

/// Splits off the registry domain. The first component is a domain only if it resembles a hostname.
fn split_domain(text: &str) -> (&str, &str) {
    let (first, rest) = match text.split_once('/') {
        Some((first, rest))
            if first.contains(['.', ':', '['])
                || first == "localhost"
                || first.bytes().any(|b| b.is_ascii_uppercase()) =>
        {
            (first, rest)
        }
        _ => (DEFAULT_DOMAIN, text),
    };
    match first {
        "index.docker.io" => (DEFAULT_DOMAIN, rest),
        other => (other, rest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_name_defaults_to_library_and_latest() {
        let image = ImageRef::parse("redis").unwrap();
        assert_eq!(image.to_string(), "docker.io/library/redis:latest");
        assert_eq!(image.familiar(), "redis:latest");
    }

    #[test]
    fn detects_registry_host_in_first_component() {
        let image = ImageRef::parse("[2001:db8::1]:5000/r:t").unwrap();
        assert_eq!((image.domain.as_str(), image.path.as_str()), ("[2001:db8::1]:5000", "r"));
        assert_eq!(ImageRef::parse("localhost/a/b").unwrap().domain, "localhost");
        assert_eq!(ImageRef::parse("user/app").unwrap().domain, "docker.io");
    }

    #[test]
    fn digest_reference_has_no_default_tag() {
        let text = format!("app@sha256:{}", "a".repeat(64));
        let image = ImageRef::parse(&text).unwrap();
        assert_eq!((image.tag.clone(), image.familiar()), (None, text));
    }

    #[test]
    fn rejects_invalid_references() {
        let id = "a".repeat(64);
        for text in ["", "app/", "https://x/y", "a///b", "App", "a:", "a@sha256:12", "-a", &id] {
            assert!(ImageRef::parse(text).is_err(), "{text}");
        }
    }
}
