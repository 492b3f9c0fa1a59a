//! The terms of singleton leases. The dispatcher grants a lease with each heartbeat, and a pass
//! waits for it to expire before starting the singleton on another node.

use std::time::Duration;

use swarm_api::cluster::restart_deadline::RESTART_TIMEOUT;
use swarm_api::time::UnixTime;
use swarm_api::{Cluster, Task};

/// Lease duration, measured from a heartbeat. Long enough to elect and discover a new leader.
pub const LEASE_DURATION: Duration = Duration::from_secs(15);
/// Extra delay before another node may run the singleton, to allow for clock drift and container
/// shutdown.
pub const EXPIRY_MARGIN: Duration = Duration::from_secs(2);

/// Returns the duration of a lease that starts at `start`. During an upgrade, leases last until the
/// restart deadline. That applies to all nodes, because none can renew its lease while the only
/// manager restarts.
pub fn duration_at(cluster: Option<&Cluster>, start: UnixTime) -> Duration {
    let time_left = cluster.map_or(Duration::ZERO, |cluster| cluster.restart_time_left(start));
    time_left.clamp(LEASE_DURATION, RESTART_TIMEOUT)
}

/// Returns the time from which another node may run a singleton whose node had its last contact at
/// `last_contact`. The leader's clock has run without a step since `steady_since`.
///
/// A node measures its lease with a monotonic clock. An earlier leader, or this one before a step,
/// may have had another time, so the longest possible lease counts from `steady_since`.
pub fn expiry(
    cluster: Option<&Cluster>,
    last_contact: UnixTime,
    steady_since: UnixTime,
) -> UnixTime {
    let upgrade = cluster.and_then(|cluster| cluster.upgrade.as_ref());
    let is_extended = upgrade.is_some_and(|upgrade| upgrade.restart_deadline.is_some());
    let longest = if is_extended { RESTART_TIMEOUT } else { LEASE_DURATION };

    let end = last_contact + duration_at(cluster, last_contact);
    end.max(steady_since + longest) + EXPIRY_MARGIN
}

/// Returns whether the task needs a lease while it runs.
pub fn is_singleton(task: &Task) -> bool {
    task.spec.as_ref().is_some_and(|s| s.singleton)
}

#[cfg(test)]
mod tests {
    use swarm_api::ClusterUpgrade;

    use super::*;

    #[test]
    fn clock_step_does_not_shorten_the_lease_of_an_upgrade() {
        let at = |seconds: u64| UnixTime::EPOCH + Duration::from_secs(seconds);
        let restart_deadline = Some(at(1180).into());
        let upgrade = Some(ClusterUpgrade { restart_deadline, ..ClusterUpgrade::default() });
        let cluster = Cluster { upgrade, ..Cluster::default() };

        assert_eq!(expiry(Some(&cluster), at(1020), at(0)), at(1182));
        assert_eq!(expiry(Some(&cluster), at(1020), at(5000)), at(5182));
        assert_eq!(expiry(Some(&Cluster::default()), at(1020), at(5000)), at(5017));
    }
}
