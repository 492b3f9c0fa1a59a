//! The repository and digest that a signature is bound to.

use std::fmt;

use swarm_reference::ImageRef;

/// A manifest or index in a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// Registry host, including the port if specified.
    pub registry: String,
    /// Repository path within the registry.
    pub repository: String,
    /// Digest in `sha256:…` form.
    pub digest: String,
}

impl Subject {
    /// Returns the subject with `digest` in the repository of `reference`.
    pub fn new(reference: &ImageRef, digest: &str) -> Self {
        Self {
            registry: reference.registry.clone(),
            repository: reference.repository.clone(),
            digest: digest.to_owned(),
        }
    }

    /// Returns the name of the repository as cosign writes it.
    pub(crate) fn signed_name(&self) -> String {
        let prefix = if self.registry == "docker.io" { "index." } else { "" };
        format!("{prefix}{}/{}", self.registry, self.repository)
    }
}

/// Formats the subject as a reference with a digest.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}@{}", self.registry, self.repository, self.digest)
    }
}
