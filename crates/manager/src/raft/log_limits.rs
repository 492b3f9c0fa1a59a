//! Applies the cluster's Raft log retention settings to the local replica. Runs on every manager, because each has its own log.

use swarm_api::{ClusterSpec, defaults};
use swarm_raft_store::{LogLimits, Replica};

/// Runs until dropped.
pub async fn run(replica: Replica) -> Result<(), String> {
    let store = replica.store();
    let mut commits = store.subscribe();
    let mut applied_limits = None;
    loop {
        let limits = store
            .view()
            .cluster()
            .and_then(|cluster| cluster.spec.as_ref())
            .map(log_limits_from_spec);
        if let Some(limits) = limits.filter(|_| limits != applied_limits) {
            replica.set_log_limits(limits);
        }
        applied_limits = limits;
        if commits.next_without_tasks().await.is_err() {
            drop(commits.resync());
        }
    }
}

/// Returns the log limits in `spec`. Zero values select the defaults, and larger values than the log supports are capped.
fn log_limits_from_spec(spec: &ClusterSpec) -> LogLimits {
    let or_default = |value: u64, default: u64| {
        if value == 0 { default } else { value.min(LogLimits::MAX_RETAINED) }
    };
    LogLimits {
        snapshot_interval: or_default(spec.snapshot_interval, defaults::SNAPSHOT_INTERVAL),
        retained_entries: or_default(
            spec.log_entries_for_slow_followers,
            defaults::LOG_ENTRIES_FOR_SLOW_FOLLOWERS,
        ),
    }
}
