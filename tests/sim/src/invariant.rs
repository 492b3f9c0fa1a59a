//! What must always hold, one law per file. A law is told what is seen, remembers what it needs,
//! and says what is wrong. None is ever weakened to let a run pass.

use swarm_raft_store::View;
use swarm_raft_store::simulation::{Entry, ReplicaStatus, RpcSummary};

use crate::host::ObservedState;
use store::LatestVersion;

mod committed_is_immutable;
mod election_safety;
mod leader_completeness;
mod log_matching;
mod monotonic_progress;
mod monotonic_term;
mod node_capacity;
mod one_task_per_slot;
mod placement_filters;
mod restart_needs_cause;
mod state_machine_safety;
mod store;
mod task_states;
#[cfg(test)]
mod tests;
mod unique_addresses;
mod unique_names;
mod version_monotonic;

/// What a replica shows at one moment.
pub struct Observation<'a> {
    pub host: usize,
    /// What this life showed before, with its log as it is now.
    pub before: &'a ObservedState,
    pub status: &'a ReplicaStatus,
    /// Entries of its log that were not seen there before.
    pub new_entries: &'a [Entry],
    pub view: &'a View,
    /// Of the tables; `None`: as before.
    pub digest: Option<u64>,
}

impl Observation<'_> {
    /// Its log, so far as it is in memory.
    pub fn log(&self) -> &[Entry] {
        &self.before.log
    }

    /// The entry at an index, if it is in memory.
    pub fn entry(&self, index: u64) -> Option<&Entry> {
        let first = self.log().first()?.index;
        self.log().get(usize::try_from(index.checked_sub(first)?).ok()?)
    }
}

/// One law.
trait Invariant: Send {
    /// A replica showed this.
    fn observe(&mut self, observe: &Observation<'_>) -> Result<(), String>;

    /// A replica sent this.
    fn observe_rpc(&mut self, _rpc: &RpcSummary) -> Result<(), String> {
        Ok(())
    }

    /// A host's disk was taken away: it owes nothing to what it promised before.
    fn reset_host(&mut self, _host: usize) {}
}

/// All of them.
pub struct Invariants(Vec<Box<dyn Invariant>>);

impl Default for Invariants {
    fn default() -> Self {
        Self(vec![
            Box::<election_safety::ElectionSafety>::default(),
            Box::<log_matching::LogMatching>::default(),
            Box::<leader_completeness::LeaderCompleteness>::default(),
            Box::<state_machine_safety::StateMachineSafety>::default(),
            Box::<committed_is_immutable::CommittedIsImmutable>::default(),
            Box::<monotonic_term::MonotonicTerm>::default(),
            Box::<monotonic_progress::MonotonicProgress>::default(),
            Box::<unique_names::UniqueNames>::default(),
            Box::<version_monotonic::VersionMonotonic>::default(),
            Box::<task_states::TaskStates>::default(),
            Box::<LatestVersion<one_task_per_slot::OneTaskPerSlot>>::default(),
            Box::<LatestVersion<node_capacity::NodeCapacity>>::default(),
            Box::<LatestVersion<placement_filters::PlacementFilters>>::default(),
            Box::<LatestVersion<unique_addresses::UniqueAddresses>>::default(),
            Box::<LatestVersion<restart_needs_cause::RestartNeedsCause>>::default(),
        ])
    }
}

impl Invariants {
    pub fn observe(&mut self, observe: &Observation<'_>) -> Result<(), String> {
        self.0.iter_mut().try_for_each(|invariant| invariant.observe(observe))
    }

    pub fn observe_rpc(&mut self, rpc: &RpcSummary) -> Result<(), String> {
        self.0.iter_mut().try_for_each(|invariant| invariant.observe_rpc(rpc))
    }

    pub fn reset_host(&mut self, host: usize) {
        self.0.iter_mut().for_each(|invariant| invariant.reset_host(host));
    }
}
