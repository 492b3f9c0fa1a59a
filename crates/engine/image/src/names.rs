//! Names assigned to an image when it is added to the catalog. Performs no I/O.

use std::collections::BTreeSet;

use swarm_reference::ImageRef;

use super::restriction::Restriction;

/// Set of names to assign to an image.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    pub tags: BTreeSet<String>,
    pub digests: BTreeSet<String>,
    /// Stack that is granted access to the image.
    pub stack: Option<String>,
    /// Digest of the index that the tags refer to, for multi-platform images.
    pub index_digest: Option<String>,
    /// Familiar name of the repository from which the image was pulled.
    pub pulled_from: Option<String>,
}

impl Names {
    /// Returns the names for a pull or transfer of `reference`: its name with `digest`, and its
    /// tag. A reference with a digest never creates a tag, because the tag is not verified against
    /// that digest.
    pub(super) fn from_reference(reference: &ImageRef, digest: &str) -> Self {
        let mut tags = BTreeSet::new();
        if reference.digest.is_none() {
            tags.insert(reference.tagged_name());
        }

        Self {
            tags,
            digests: [format!("{}@{digest}", reference.familiar_name())].into(),
            stack: None,
            index_digest: None,
            pulled_from: None,
        }
    }

    /// Applies a restriction: grants its stack access and drops the tags, because tags are shared
    /// by all users of the node.
    pub(super) fn with_restriction(self, restriction: Option<&Restriction>) -> Self {
        let Some(restriction) = restriction else { return self };
        Self { tags: BTreeSet::new(), stack: Some(restriction.stack.clone()), ..self }
    }

    /// Points the tags at the index with this digest, and adds `name@digest` references for the
    /// index.
    pub(super) fn set_index(&mut self, digest: String) {
        for tag in &self.tags {
            let name = tag.rsplit_once(':').map_or(tag.as_str(), |(name, _)| name);
            self.digests.insert(format!("{name}@{digest}"));
        }
        self.index_digest = Some(digest);
    }

    pub(super) fn display_name(&self) -> String {
        self.tags.first().or(self.digests.first()).cloned().unwrap_or_default()
    }
}
