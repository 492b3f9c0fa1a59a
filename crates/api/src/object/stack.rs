//! Accessors for stacks and their revisions.

use crate::generated::{ContainerSpec, Stack, StackManifest};

impl Stack {
    /// Returns the number of the latest revision, or 0 if there is none.
    pub fn latest_revision(&self) -> u64 {
        self.revisions.last().map_or(0, |revision| revision.number)
    }
}

impl StackManifest {
    /// Returns the IDs of the revision's secrets and configs.
    pub fn file_ids(&self) -> impl Iterator<Item = &str> {
        let secrets = self.secrets.iter().map(|secret| secret.id.as_str());
        secrets.chain(self.configs.iter().map(|config| config.id.as_str()))
    }
}

impl ContainerSpec {
    /// Returns the IDs of the referenced secrets and configs.
    pub fn file_ids(&self) -> impl Iterator<Item = &str> {
        let secrets = self.secrets.iter().map(|reference| reference.secret_id.as_str());
        secrets.chain(self.configs.iter().map(|reference| reference.config_id.as_str()))
    }
}
