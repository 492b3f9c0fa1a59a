//! The inputs that a revision records, and the part of them with which the next deployment starts.
//! See `docs/design/stacks.md`.

use crate::cluster::feature_gate::Gate;
use crate::cluster::version::MinorVersion;
use crate::generated::{Cluster, Object, StackInputs, object};

/// The gate of the record.
pub const GATE: Gate = Gate {
    name: "recording the inputs of a revision",
    since: MinorVersion::FIRST.next(),
    fields: &["StackManifest.inputs", "StackManifest.replaced"],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    match &stored.object {
        Some(object::Object::StackManifest(manifest)) => {
            manifest.inputs.iter().count() + manifest.replaced.len()
        }
        _ => 0,
    }
}

/// Returns whether the managers of `cluster` accept and store inputs.
pub fn is_supported(cluster: &Cluster) -> bool {
    cluster.active_version() >= GATE.since
}

impl StackInputs {
    /// Returns the inputs without the values of the variables `names`.
    pub fn without_variables(mut self, names: &[String]) -> Self {
        for name in names {
            self.variables.remove(name);
        }
        self
    }

    /// Returns the inputs without those that came from a commit, which the next commit replaces.
    pub fn without_committed(mut self) -> Self {
        for name in std::mem::take(&mut self.committed_files) {
            self.files.remove(&name);
        }
        let names = std::mem::take(&mut self.committed_variables);
        self.without_variables(&names)
    }

    /// Returns the variables that have a value here, and that `next` refers to without one.
    pub fn lost_variables<'a>(&self, next: &'a Self) -> Vec<&'a str> {
        let had_value = |name: &&str| self.variables.get(*name).is_some_and(|v| !v.is_empty());
        next.unset_variables.iter().map(String::as_str).filter(had_value).collect()
    }

    /// Returns the files that have contents here, and that `next` refers to but has not found.
    pub fn lost_files<'a>(&self, next: &'a Self) -> Vec<&'a str> {
        let had_text = |name: &&str| self.files.get(*name).is_some_and(|text| !text.is_empty());
        next.missing_files.iter().map(String::as_str).filter(had_text).collect()
    }
}
