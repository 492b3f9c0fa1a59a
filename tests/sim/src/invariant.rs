//! Safety invariants, one per module. Each invariant receives observations, keeps the state that it
//! needs, and reports violations. Never weaken an invariant to make a run pass.

use swarm_raft_store::View;
use swarm_raft_store::simulation::{EntrySummary, ReplicaStatus, RpcSummary};

use crate::host::ObservedState;
use store::LatestVersion;

mod commits_in_order;
mod committed_is_immutable;
mod election_safety;
mod leader_completeness;
mod log_matching;
mod monotonic_progress;
mod monotonic_term;
mod node_capacity;
mod nodes_stay_trusted;
mod one_current_copy;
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

/// State of a replica at one point in time.
pub struct Observation<'a> {
    pub host: usize,
    /// Previous observation of this instance. As an exception, its `log` field has already been
    /// updated to the current log.
    pub previous: &'a ObservedState,
    pub status: &'a ReplicaStatus,
    /// Log entries added since the previous observation.
    pub new_entries: &'a [EntrySummary],
    pub view: &'a View,
    /// Digest of the store contents; `None` if unchanged.
    pub store_digest: Option<u64>,
}

impl Observation<'_> {
    /// Returns the in-memory part of the log.
    pub fn log(&self) -> &[EntrySummary] {
        &self.previous.log
    }

    /// Returns the entry at `index`, if it is in memory.
    pub fn entry(&self, index: u64) -> Option<&EntrySummary> {
        let first = self.log().first()?.index;
        self.log().get(usize::try_from(index.checked_sub(first)?).ok()?)
    }
}

/// A property that must hold throughout a run.
trait Invariant: Send {
    /// Checks an observation of a replica.
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String>;

    /// Checks an RPC sent by a replica.
    fn observe_rpc(&mut self, _rpc: &RpcSummary) -> Result<(), String> {
        Ok(())
    }

    /// Discards the state for a host with a wiped disk, which is no longer bound by its earlier
    /// votes.
    fn reset_host(&mut self, _host: usize) {}
}

/// The set of all invariants.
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
            Box::<LatestVersion<one_current_copy::OneCurrentCopy>>::default(),
            Box::<LatestVersion<commits_in_order::CommitsInOrder>>::default(),
            Box::<LatestVersion<nodes_stay_trusted::NodesStayTrusted>>::default(),
        ])
    }
}

impl Invariants {
    pub fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        self.0.iter_mut().try_for_each(|invariant| invariant.check(obs))
    }

    pub fn observe_rpc(&mut self, rpc: &RpcSummary) -> Result<(), String> {
        self.0.iter_mut().try_for_each(|invariant| invariant.observe_rpc(rpc))
    }

    pub fn reset_host(&mut self, host: usize) {
        for invariant in &mut self.0 {
            invariant.reset_host(host);
        }
    }
}
