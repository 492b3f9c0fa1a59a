//! Laws about what is stored, whoever shows it: each version of the tables is read once.

use swarm_raft_store::View;

use super::{Invariant, Observation};

/// A law about the tables alone.
pub trait StoreInvariant: Send {
    /// A version that was not read before; some in between may have been missed.
    fn check(&mut self, view: &View) -> Result<(), String>;
}

/// Shows a law the newest tables only.
#[derive(Default)]
pub struct LatestVersion<T> {
    invariant: T,
    version: u64,
}

impl<T: StoreInvariant> Invariant for LatestVersion<T> {
    fn observe(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        if obs.digest.is_none() || obs.view.version() <= self.version {
            return Ok(());
        }
        self.version = obs.view.version();
        self.invariant.check(obs.view)
    }
}
