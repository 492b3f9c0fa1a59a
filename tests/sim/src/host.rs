//! Simulated host: a disk that persists across restarts, and the currently running manager.

use swarm_controller::Statuses;
use swarm_manager::feature::Features;
use swarm_manager::simulation::LeaderState;
use swarm_raft_store::Replica;
use swarm_raft_store::simulation::{EntrySummary, ReplicaStatus, SimulatedCpu, SimulatedDisk};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// One run of a manager, from start to termination.
#[derive(Clone)]
pub struct Instance {
    /// Start counter of the host, starting at 1.
    pub generation: u32,
    pub replica: Replica,
    /// Cancelled when the manager terminates. Pending calls then return no result.
    pub terminated: CancellationToken,
    /// This manager's view of the leader. Always unknown in scenarios that run only replicas.
    pub leader_state: watch::Receiver<LeaderState>,
    /// `None` in scenarios that run only replicas.
    pub features: Option<Features>,
    pub controller_statuses: Statuses,
}

/// Last observed state of an instance.
#[derive(Default)]
pub struct ObservedState {
    pub generation: u32,
    pub status: ReplicaStatus,
    /// In-memory part of the log.
    pub log: Vec<EntrySummary>,
    /// Store version.
    pub version: u64,
}

pub struct Host {
    pub disk: SimulatedDisk,
    pub processor: SimulatedCpu,
    pub instance: Option<Instance>,
    pub start_count: u32,
    /// Generation of the instance that is powered on, or 0 if none. Set before the replica is
    /// opened.
    pub powered_generation: u32,
    /// Wall clock offset in nanoseconds.
    pub clock_skew_ns: i64,
    pub observed: ObservedState,
}

/// Returns the node ID of a host, numbered from 1.
pub fn node_id(host: usize) -> String {
    format!("n{}", host + 1)
}

pub fn addr(host: usize) -> String {
    format!("n{}:2377", host + 1)
}

/// Returns the host index for an address created by [`addr`].
pub fn index_from_addr(addr: &str) -> Option<usize> {
    let digits = addr.strip_prefix('n')?.strip_suffix(":2377")?;
    digits.parse::<usize>().ok()?.checked_sub(1)
}

/// Returns the host index for an ID created by [`node_id`].
pub fn index_from_node_id(node_id: &str) -> Option<usize> {
    node_id.strip_prefix('n')?.parse::<usize>().ok()?.checked_sub(1)
}
