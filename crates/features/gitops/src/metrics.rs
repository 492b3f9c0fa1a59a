//! Metrics of followed stacks.

use swarm_api::object::Stored;
use swarm_api::{Stack, SyncState};
use swarm_control::stack::drift::has_drifted;
use swarm_metrics::Metric;
use swarm_raft_store::View;

pub(crate) fn collect(view: &View) -> Vec<Metric> {
    let mut states = Vec::new();
    let mut drifted = Vec::new();
    let mut applied = Vec::new();

    for stack in view.all::<Stack>() {
        let Some(status) = stack.follow.as_ref().and_then(|follow| follow.status.as_ref()) else {
            continue;
        };

        for state in SyncState::ALL {
            states.push(([stack.name(), state.as_str()], f64::from(status.state() == state)));
        }
        drifted.push(([stack.name()], f64::from(has_drifted(view, stack))));
        applied.extend(status.applied_at.map(|time| ([stack.name()], time.seconds as f64)));
    }

    vec![
        Metric::gauge("swarm_stack_sync_state", "Whether a followed stack is in this sync state.")
            .with_labels(["stack", "state"], states),
        Metric::gauge("swarm_stack_drifted", "Whether a followed stack differs from its commit.")
            .with_labels(["stack"], drifted),
        Metric::gauge(
            "swarm_stack_last_applied_timestamp_seconds",
            "Time at which a commit of a followed stack was last applied.",
        )
        .with_labels(["stack"], applied),
    ]
}
