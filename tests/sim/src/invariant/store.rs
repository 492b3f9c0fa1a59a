//! Invariants on the store contents, independent of the replica. Each version is checked at most
//! once.

use swarm_raft_store::View;

use super::{Invariant, Observation};

/// An invariant that depends only on the store contents.
pub trait StoreInvariant: Send {
    /// Checks a new store version. Intermediate versions may have been skipped.
    fn check(&mut self, view: &View) -> Result<(), String>;
}

/// Adapter that runs a [`StoreInvariant`] only on store versions that are newer than every version
/// checked so far.
#[derive(Default)]
pub struct LatestVersion<T> {
    invariant: T,
    version: u64,
}

impl<T: StoreInvariant> Invariant for LatestVersion<T> {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        if obs.store_digest.is_none() || obs.view.version() <= self.version {
            return Ok(());
        }
        self.version = obs.view.version();
        self.invariant.check(obs.view)
    }
}
