//! Paths of the filesystem driver of the Distribution registry, versions 2 and 3.
//!
//! An entry is removed in two steps. It is first hidden, which renames it so that the registry no
//! longer finds it, and later deleted or restored.

use crate::error::Result;
use crate::files::Files;

pub const BLOBS: &str = "docker/registry/v2/blobs/sha256";
pub const REPOSITORIES: &str = "docker/registry/v2/repositories";
/// Directories of a repository.
pub const LAYERS: &str = "_layers/sha256";
pub const MANIFESTS: &str = "_manifests";
pub const REVISIONS: &str = "_manifests/revisions/sha256";
pub const TAGS: &str = "_manifests/tags";
pub const UPLOADS: &str = "_uploads";
/// Directory of a tag with a link to each manifest that the tag has referenced.
pub const TAG_HISTORY: &str = "index/sha256";
/// Suffix of the name of a hidden entry.
pub const HIDDEN_SUFFIX: &str = ".removed";
const ALGORITHM: &str = "sha256:";

/// Returns the digest for the name of a directory, or `None` if it is not a hash.
pub fn to_digest(name: &str) -> Option<String> {
    swarm_reference::is_image_id(name).then(|| format!("{ALGORITHM}{name}"))
}

/// Returns whether `text` is a SHA-256 digest.
pub fn is_digest(text: &str) -> bool {
    text.strip_prefix(ALGORITHM).is_some_and(swarm_reference::is_image_id)
}

pub fn hex(digest: &str) -> &str {
    digest.strip_prefix(ALGORITHM).unwrap_or(digest)
}

pub fn repository_path(repository: &str, path: &str) -> String {
    format!("{REPOSITORIES}/{repository}/{path}")
}

/// A blob, link or tag.
pub struct Entry {
    pub visible: String,
    pub hidden: String,
    /// Directory that exists only for this entry.
    pub dir: Option<String>,
}

impl Entry {
    pub fn blob(digest: &str) -> Self {
        let hex = hex(digest);
        Self::file(format!("{BLOBS}/{}/{hex}", hex.get(..2).unwrap_or_default()), "data")
    }

    /// The link that makes a layer or config available in a repository.
    pub fn layer(repository: &str, digest: &str) -> Self {
        Self::file(format!("{}/{}", repository_path(repository, LAYERS), hex(digest)), "link")
    }

    /// The link that makes a manifest available in a repository.
    pub fn manifest(repository: &str, digest: &str) -> Self {
        Self::file(format!("{}/{}", repository_path(repository, REVISIONS), hex(digest)), "link")
    }

    /// A hidden tag leaves its parent directory, because the registry lists every entry in it.
    pub fn tag(repository: &str, tag: &str) -> Self {
        Self {
            visible: format!("{}/{tag}", repository_path(repository, TAGS)),
            hidden: format!("{}/{tag}{HIDDEN_SUFFIX}", repository_path(repository, MANIFESTS)),
            dir: None,
        }
    }

    fn file(dir: String, name: &str) -> Self {
        Self {
            visible: format!("{dir}/{name}"),
            hidden: format!("{dir}/{name}{HIDDEN_SUFFIX}"),
            dir: Some(dir),
        }
    }

    /// Hides the entry unless it is already hidden.
    pub fn hide(&self, files: &Files) -> Result<()> {
        if files.metadata(&self.visible)?.is_some() {
            files.delete(&self.hidden)?;
            files.rename(&self.visible, &self.hidden)?;
        }
        Ok(())
    }

    /// Makes the entry visible. If a push has created it again, the new one is kept.
    pub fn restore(&self, files: &Files) -> Result<()> {
        match files.metadata(&self.visible)? {
            Some(_) => files.delete(&self.hidden),
            None => files.rename(&self.hidden, &self.visible).map(drop),
        }
    }

    /// Deletes the hidden entry. Never deletes anything that the registry can find.
    pub fn delete(&self, files: &Files) -> Result<()> {
        files.delete(&self.hidden)?;
        match &self.dir {
            Some(dir) => files.delete_if_empty(dir),
            None => Ok(()),
        }
    }
}
