//! One simulated host: a disk that outlives its managers, and the manager that runs now.

use swarm_manager::simulation::LeaderState;
use swarm_raft_store::Replica;
use swarm_raft_store::simulation::{Disk, Entry, Processor, ReplicaStatus};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A manager from its start to its death.
#[derive(Clone)]
pub struct Instance {
    /// Counts the lives of this host, from 1.
    pub generation: u32,
    pub replica: Replica,
    /// Cancelled by its death: whoever waits for it learns nothing any more.
    pub terminated: CancellationToken,
    /// Who leads, as this manager sees it; always nobody where only replicas run.
    pub leader_state: watch::Receiver<LeaderState>,
}

/// What was last seen of a life.
#[derive(Default)]
pub struct ObservedState {
    pub generation: u32,
    pub status: ReplicaStatus,
    /// Its log, so far as it is in memory.
    pub log: Vec<Entry>,
    /// Version of its tables.
    pub version: u64,
}

pub struct Host {
    pub disk: Disk,
    pub processor: Processor,
    pub instance: Option<Instance>,
    pub start_count: u32,
    /// The life that has the power, from before it is open; 0: none.
    pub powered: u32,
    /// By how much its wall clock is wrong, nanoseconds.
    pub skew: i64,
    pub observed: ObservedState,
}

/// Its name, 1 and up.
pub fn node_id(host: usize) -> String {
    format!("n{}", host + 1)
}

pub fn addr(host: usize) -> String {
    format!("n{}:2377", host + 1)
}

/// The host at an address made by [`addr`].
pub fn index_from_addr(addr: &str) -> Option<usize> {
    let digits = addr.strip_prefix('n')?.strip_suffix(":2377")?;
    digits.parse::<usize>().ok()?.checked_sub(1)
}

/// The host of a name made by [`node_id`].
pub fn index_from_node_id(node_id: &str) -> Option<usize> {
    node_id.strip_prefix('n')?.parse::<usize>().ok()?.checked_sub(1)
}
