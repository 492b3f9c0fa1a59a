//! Accessors for stacks and their revisions.

use std::collections::BTreeMap;

use crate::generated::{ContainerSpec, Stack, StackManifest, VariableChanges};

impl Stack {
    /// Returns the number of the latest revision, or 0 if there is none.
    pub fn latest_revision(&self) -> u64 {
        self.revisions.last().map_or(0, |revision| revision.number)
    }

    /// Returns the values of the variables by name.
    pub fn variable_values(&self) -> BTreeMap<String, String> {
        self.variables.clone().unwrap_or_default().values
    }

    /// Returns the names of the variables of the latest revision that a user has removed since.
    pub fn unset_variables(&self) -> &[String] {
        self.variables.as_ref().map_or(&[], |variables| &variables.unset)
    }
}

impl VariableChanges {
    /// Returns whether no variable is set or removed.
    pub fn is_empty(&self) -> bool {
        self.set.is_empty() && self.remove.is_empty()
    }

    /// Applies the changes to `values`.
    pub fn apply_to(&self, values: &mut BTreeMap<String, String>) {
        for name in &self.remove {
            values.remove(name);
        }
        values.extend(self.set.clone());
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
