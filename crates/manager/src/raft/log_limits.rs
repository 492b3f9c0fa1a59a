//! Applies the cluster's Raft log retention settings to the local replica. Runs on every manager,
//! because each has its own log.

use swarm_api::service::defaults;
use swarm_api::{Cluster, ClusterSpec};
use swarm_controller::changes::affects;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, LogLimits, Replica, View};

/// Updates the limits of a replica.
pub struct LogLimitSync(pub Replica);

impl Controller for LogLimitSync {
    type Input = LogLimits;
    const NAME: &'static str = "raft-log-limits";

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<LogLimits> {
        let spec = view.cluster().and_then(|cluster| cluster.spec.as_ref());
        Jobs::with_input(spec.map(log_limits_from_spec))
    }

    async fn run(&self, _: &str, limits: LogLimits) -> Result<Next, JobError> {
        self.0.set_log_limits(limits);
        Ok(Next::on_change())
    }
}

/// Returns the log limits in `spec`. Zero values select the defaults, and larger values than the
/// log supports are capped.
fn log_limits_from_spec(spec: &ClusterSpec) -> LogLimits {
    LogLimits {
        snapshot_interval: limit_or(spec.snapshot_interval, defaults::SNAPSHOT_INTERVAL),
        retained_entries: limit_or(
            spec.log_entries_for_slow_followers,
            defaults::LOG_ENTRIES_FOR_SLOW_FOLLOWERS,
        ),
    }
}

fn limit_or(value: u64, default: u64) -> u64 {
    if value == 0 { default } else { value.min(LogLimits::MAX_RETAINED) }
}
