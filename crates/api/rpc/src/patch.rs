//! Differences between two versions of an assignment that lists many tasks or nodes. When one task
//! of a large service changes, the dispatcher sends only its backend to the nodes on its networks.

use std::collections::BTreeMap;

use swarm_api::{
    AssignmentPatch, Backend, EndpointAssignment, HttpBackend, HttpServiceAssignment,
    NetworkNodesAssignment, NodeAddress,
};

/// An assignment with a list of entries that have IDs.
pub trait Patchable: Clone {
    /// An element of the list.
    type Entry: Clone + PartialEq;

    /// Returns the identifier of this version.
    fn digest(&self) -> u64;
    /// Returns the list.
    fn entries(&self) -> &[Self::Entry];
    /// Replaces the list.
    fn with_entries(self, entries: Vec<Self::Entry>) -> Self;
    /// Returns the ID of the task or node that an entry describes.
    fn entry_id(entry: &Self::Entry) -> &str;
}

impl Patchable for EndpointAssignment {
    type Entry = Backend;

    fn digest(&self) -> u64 {
        self.digest
    }

    fn entries(&self) -> &[Backend] {
        &self.backends
    }

    fn with_entries(self, backends: Vec<Backend>) -> Self {
        Self { backends, ..self }
    }

    fn entry_id(backend: &Backend) -> &str {
        &backend.task_id
    }
}

impl Patchable for HttpServiceAssignment {
    type Entry = HttpBackend;

    fn digest(&self) -> u64 {
        self.digest
    }

    fn entries(&self) -> &[HttpBackend] {
        &self.backends
    }

    fn with_entries(self, backends: Vec<HttpBackend>) -> Self {
        Self { backends, ..self }
    }

    fn entry_id(backend: &HttpBackend) -> &str {
        &backend.task_id
    }
}

impl Patchable for NetworkNodesAssignment {
    type Entry = NodeAddress;

    fn digest(&self) -> u64 {
        self.digest
    }

    fn entries(&self) -> &[NodeAddress] {
        &self.nodes
    }

    fn with_entries(self, nodes: Vec<NodeAddress>) -> Self {
        Self { nodes, ..self }
    }

    fn entry_id(node: &NodeAddress) -> &str {
        &node.node_id
    }
}

/// Returns `new` with only its added and changed entries, and the patch with which [`apply`]
/// restores it from `old`. Returns `None` unless both lists are ordered by unique IDs, because a
/// patch can express neither another order nor duplicates.
pub fn diff<T: Patchable>(old: &T, new: &T) -> Option<(T, AssignmentPatch)> {
    if !has_ascending_ids(old) || !has_ascending_ids(new) {
        return None;
    }

    // The old entries that remain after the loop have no successor.
    let mut remaining = entries_by_id(old);
    let mut changed = Vec::new();
    for entry in new.entries() {
        if remaining.remove(T::entry_id(entry)) != Some(entry) {
            changed.push(entry.clone());
        }
    }

    let removed_ids = remaining.into_keys().map(str::to_owned).collect();
    let patch = AssignmentPatch { base_digest: old.digest(), removed_ids };
    Some((new.clone().with_entries(changed), patch))
}

/// Restores the version for which [`diff`] returned `partial` and `patch`. Returns `None` if `base`
/// is not the version that it was compared with.
pub fn apply<T: Patchable>(base: &T, partial: T, patch: &AssignmentPatch) -> Option<T> {
    if base.digest() != patch.base_digest {
        return None;
    }

    let mut entries = entries_by_id(base);
    for id in &patch.removed_ids {
        entries.remove(id.as_str());
    }
    entries.extend(entries_by_id(&partial));

    let entries = entries.into_values().cloned().collect();
    Some(partial.with_entries(entries))
}

fn has_ascending_ids<T: Patchable>(item: &T) -> bool {
    item.entries().is_sorted_by(|a, b| T::entry_id(a) < T::entry_id(b))
}

fn entries_by_id<T: Patchable>(item: &T) -> BTreeMap<&str, &T::Entry> {
    item.entries().iter().map(|entry| (T::entry_id(entry), entry)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(digest: u64, tasks: &[(&str, bool)]) -> EndpointAssignment {
        let mut backends = Vec::new();
        for &(id, ready) in tasks {
            backends.push(Backend { task_id: id.into(), ready, ..Backend::default() });
        }
        EndpointAssignment { digest, backends, ..EndpointAssignment::default() }
    }

    #[test]
    fn patch_contains_only_the_differences_and_restores_the_new_version() {
        let old = endpoint(1, &[("b", true), ("c", true), ("d", true)]);
        let mut new = endpoint(2, &[("a", false), ("b", true), ("d", false)]);
        new.aliases = vec!["www".into()];

        let (partial, patch) = diff(&old, &new).unwrap();
        assert_eq!(partial.backends, endpoint(2, &[("a", false), ("d", false)]).backends);
        assert_eq!(patch.removed_ids, ["c"]);
        assert_eq!(apply(&old, partial, &patch), Some(new));
    }

    #[test]
    fn patch_does_not_apply_to_another_version() {
        let (partial, patch) = diff(&endpoint(1, &[]), &endpoint(2, &[("a", true)])).unwrap();
        assert_eq!(apply(&endpoint(3, &[]), partial, &patch), None);
    }

    #[test]
    fn unordered_or_duplicate_ids_have_no_patch() {
        let ordered = endpoint(1, &[("a", true)]);
        for tasks in [[("b", true), ("a", true)], [("a", true), ("a", false)]] {
            assert_eq!(diff(&ordered, &endpoint(2, &tasks)), None);
            assert_eq!(diff(&endpoint(2, &tasks), &ordered), None);
        }
    }
}
