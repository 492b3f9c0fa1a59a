//! Whether an update is based on what is wanted now. The cluster itself writes to what users have made: where it is, how it
//! does. Who has seen an object before such a write, and what is wanted of it has not changed since, may update it.

use swarm_api::object::Stored;
use swarm_api::{Cluster, Config, Network, Node, Secret, Service, Version};
use swarm_raft_store::{Store, View};

use super::ControlContext;

/// An object that users update.
pub trait Updatable: Stored {
    /// Whether the same is wanted of both.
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
    /// Makes the write of `object` fail if what is wanted of it has changed since `version`, which the client saw. `view` is
    /// that of the transaction that writes it.
    pub fn expect_version<T: Updatable>(
        &self,
        view: &View,
        object: &mut T,
        version: Option<Version>,
    ) {
        let Some(version) = version else { return };
        let stored = view.get::<T>(object.id());
        if stored.is_some_and(|stored| is_current(&self.store, stored, version.index)) {
            return;
        }
        if let Some(meta) = object.meta_mut().as_mut() {
            meta.version = Some(version);
        }
    }
}

/// False also if too much has been written since to tell.
fn is_current<T: Updatable>(store: &Store, stored: &T, base_version: u64) -> bool {
    if base_version == stored.version() {
        return true;
    }
    // A transaction sees also what is still on its way to the disks, and is in no commit yet.
    let committed = store.view();
    let committed =
        committed.get::<T>(stored.id()).filter(|existing| existing.has_same_spec(stored));
    let Some(committed) = committed else { return false };
    if base_version == committed.version() {
        return true;
    }
    let Ok(mut commits) = store.subscribe_after(base_version) else { return false };
    while let Ok(Some(commit)) = commits.try_next() {
        for change in &commit.changes {
            let new = change.object::<T>().filter(|new| new.id() == stored.id());
            let Some(new) = new else { continue };
            // The client cannot have seen what was not there.
            if !change.old::<T>().is_some_and(|old| old.has_same_spec(new)) {
                return false;
            }
            if commit.version == committed.version() {
                return true;
            }
        }
    }
    false
}
