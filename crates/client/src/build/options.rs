//! Options of an image build.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Context path of a build that has only a Dockerfile.
pub const STDIN_PATH: &str = "-";
/// Default Dockerfile name.
pub(super) const DOCKERFILE: &str = "Dockerfile";
/// Prefixes that identify a remote build context.
const REMOTE_PREFIXES: [&str; 5] = ["git://", "git@", "http://", "https://", "ssh://"];

/// The input of a build.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildOptions {
    /// A directory, the URL of a Git repository or archive, or [`STDIN_PATH`].
    pub context: PathBuf,
    /// Path of the Dockerfile. Defaults to `Dockerfile` in the context.
    pub dockerfile: Option<PathBuf>,
    /// Contents of the Dockerfile, if it is not read from a file.
    pub dockerfile_inline: Option<String>,
    /// Names of the image.
    pub tags: Vec<String>,
    /// Target stage. Empty selects the last stage.
    pub target: String,
    /// Build arguments. `None` is an argument that was named without a value.
    pub args: BTreeMap<String, Option<String>>,
    pub labels: BTreeMap<String, String>,
    /// Target platforms. Defaults to the platform of the building node.
    pub platforms: Vec<String>,
    /// Network mode for `RUN` instructions.
    pub network: String,
    /// Privileges granted to the Dockerfile, such as `network.host`.
    pub entitlements: Vec<String>,
    /// Additional host mappings, as `NAME:IP`.
    pub extra_hosts: Vec<String>,
    pub cache_from: Vec<String>,
    pub no_cache: bool,
    /// Whether to check for newer base images.
    pub pull: bool,
    /// Stages that do not use the cache.
    pub no_cache_filter: Vec<String>,
    /// Named contexts, such as `base` and `docker-image://alpine`.
    pub additional_contexts: BTreeMap<String, String>,
    /// Size of `/dev/shm` in bytes, or 0 for the default.
    pub shm_size: i64,
    /// Soft and hard limits by name.
    pub ulimits: BTreeMap<String, (i64, i64)>,
}

/// Secrets for `RUN --mount=type=secret`, by ID. They are not options, so that they do not affect
/// the digest of a build's input.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildSecrets(pub BTreeMap<String, Vec<u8>>);

impl std::fmt::Debug for BuildSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl BuildOptions {
    /// Returns the images in `cache_from`, each of which is `IMAGE` or `type=registry,ref=IMAGE`.
    /// The node warns about any other entry, which is not a valid name.
    pub(super) fn cache_images(&self) -> Vec<&str> {
        let mut images = Vec::new();
        for entry in &self.cache_from {
            let reference = entry.split(',').find_map(|field| field.strip_prefix("ref="));
            images.push(reference.unwrap_or(entry.as_str()));
        }
        images
    }

    /// Returns the URL of the context, if the node fetches it.
    pub fn remote_url(&self) -> Option<&str> {
        let text = self.context.to_str()?;
        REMOTE_PREFIXES.iter().any(|prefix| text.starts_with(prefix)).then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_remote_context_url() {
        for (context, is_remote) in
            [("https://git.example/app.git#v1:web", true), (".", false), ("/http://x", false)]
        {
            let options = BuildOptions { context: context.into(), ..BuildOptions::default() };
            assert_eq!(options.remote_url(), is_remote.then_some(context));
        }
    }
}
