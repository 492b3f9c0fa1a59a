//! The terms of singleton leases. The dispatcher grants a lease with each heartbeat, and a pass
//! waits for it to expire before starting the singleton on another node.

use std::time::Duration;

use swarm_api::Task;

/// Lease duration, measured from a heartbeat. Long enough to elect and discover a new leader.
pub const LEASE_DURATION: Duration = Duration::from_secs(15);
/// Extra delay before another node may run the singleton, to allow for clock drift and container
/// shutdown.
pub const EXPIRY_MARGIN: Duration = Duration::from_secs(2);

/// Returns whether the task needs a lease while it runs.
pub fn is_singleton(task: &Task) -> bool {
    task.spec.as_ref().is_some_and(|s| s.singleton)
}
