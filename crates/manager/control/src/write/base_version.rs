//! Optimistic concurrency control for user updates. The cluster also writes to user objects, for
//! example to record placement and status. Such writes do not invalidate a client's version as long
//! as the spec is unchanged.

use swarm_api::object::Stored;
use swarm_api::{Cluster, Config, Network, Node, Secret, Service, Version};
use swarm_raft_store::{Selector, Store, View};

use crate::context::ControlContext;

/// An object with a user-editable spec.
pub trait Updatable: Stored {
    /// Returns whether both objects have the same spec.
    fn has_same_spec(&self, other: &Self) -> bool;
}

macro_rules! impl_updatable {
    ($($kind:ident),*) => {
        $(impl Updatable for $kind {
            fn has_same_spec(&self, other: &Self) -> bool {
                self.spec == other.spec
            }
        })*
    };
}

impl_updatable!(Cluster, Config, Network, Node, Secret, Service);

impl ControlContext {
    /// Causes the write of `object` to fail if its spec has changed since the client read
    /// `version`. `view` must belong to the writing transaction.
    pub fn set_expected_version<T: Updatable>(
        &self,
        view: &View,
        object: &mut T,
        version: Option<Version>,
    ) {
        let Some(version) = version else { return };

        let stored = view.get::<T>(object.id());
        let is_unchanged = stored
            .is_some_and(|stored| is_spec_unchanged_since(&self.store, stored, version.index));
        if is_unchanged {
            // The object keeps its current version, so the write succeeds.
            return;
        }

        // The store rejects the write if this version is outdated.
        if let Some(meta) = object.meta_mut().as_mut() {
            meta.version = Some(version);
        }
    }
}

/// Returns whether the spec is unchanged since `base_version`. Returns false if that history is no
/// longer available.
fn is_spec_unchanged_since<T: Updatable>(store: &Store, stored: &T, base_version: u64) -> bool {
    if base_version == stored.version() {
        return true;
    }

    // `stored` may include pending writes that are not committed yet, so also compare it with the
    // committed object.
    let committed_view = store.view();
    let Some(committed) = committed_view.get::<T>(stored.id()) else { return false };
    if !committed.has_same_spec(stored) {
        return false;
    }
    if base_version == committed.version() {
        return true;
    }

    // Replay the commits since the client's read, up to the one that last wrote the object.
    let selector = Selector { kind: Some(T::KIND), ..Selector::default() };
    let Ok(mut commits) = store.subscribe_after(base_version, vec![selector]) else { return false };
    while let Ok(Some(commit)) = commits.try_next() {
        for change in &commit.changes {
            let Some(new) = change.object::<T>() else { continue };
            if new.id() != stored.id() {
                continue;
            }
            // A change without an old object created it after `base_version`, so the client cannot
            // have read this spec.
            let keeps_spec = change.old::<T>().is_some_and(|old| old.has_same_spec(new));
            if !keeps_spec {
                return false;
            }
            if commit.version == committed.version() {
                return true;
            }
        }
    }
    false
}
