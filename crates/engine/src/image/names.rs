//! The names that an image receives when it is recorded. Pure.

use std::collections::BTreeSet;

use super::reference::Reference;
use super::restriction::Restriction;

/// Names to give to an image.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    pub tags: BTreeSet<String>,
    pub digests: BTreeSet<String>,
    /// The stack that gains access to the image.
    pub stack: Option<String>,
    /// The digest of the index that the tags stand for, if the image is one of several.
    pub list: Option<String>,
}

impl Names {
    /// Returns the names for a pull or a transfer of this reference: its name with `digest`, and its tag. A reference with a
    /// digest never creates a tag, because nothing verifies that the tag refers to that digest.
    pub(super) fn from_reference(reference: &Reference, digest: &str) -> Self {
        Self {
            tags: reference.digest.is_none().then(|| reference.familiar()).into_iter().collect(),
            digests: [format!("{}@{digest}", reference.familiar_name())].into(),
            stack: None,
            list: None,
        }
    }

    /// Tags are shared by all users of the node, so a restricted fetch creates none.
    pub(super) fn restricted(self, restriction: Option<&Restriction>) -> Self {
        let Some(restriction) = restriction else { return self };
        Self { tags: BTreeSet::new(), stack: Some(restriction.stack.clone()), ..self }
    }

    /// Notes that the tags stand for all images of the index with this digest, by which the image is found as well then.
    pub(super) fn set_index(&mut self, digest: String) {
        let name =
            |tag: &String| tag.rsplit_once(':').map_or(tag.clone(), |(name, _)| name.to_owned());
        self.digests.extend(self.tags.iter().map(|tag| format!("{}@{digest}", name(tag))));
        self.list = Some(digest);
    }

    pub(super) fn display_name(&self) -> String {
        self.tags.first().or(self.digests.first()).cloned().unwrap_or_default()
    }
}
