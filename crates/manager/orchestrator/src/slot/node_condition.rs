//! Effect of node state on a task, and the deadline until which a stopping task may still be
//! running. Its replacement waits for that deadline.

use std::time::Duration;

use swarm_api::service::defaults;
use swarm_api::time::{UnixTime, to_std_or};
use swarm_api::{Task, TaskState};

use super::status_time;
use crate::lease;
use crate::orchestrate::clock_skew::steady_since;
use crate::pass::Pass;
pub(crate) use crate::pass::cache::NodeCondition;

/// Time beyond the stop grace period after which a replacement starts anyway, so that an unkillable
/// container cannot block its slot indefinitely.
const STOP_MARGIN: Duration = Duration::from_secs(60);

impl NodeCondition {
    pub(crate) fn for_task(pass: &Pass<'_>, task: &Task) -> NodeCondition {
        let Some(node_id) = task.node_id() else { return NodeCondition::Healthy };
        match pass.cache.node_condition(node_id) {
            // The node is healthy, but the task is being evicted.
            NodeCondition::Healthy if !task.eviction_reason.is_empty() => NodeCondition::Draining,
            condition => condition,
        }
    }
}

/// Returns whether the task's node is down or removed.
pub(crate) fn is_node_lost(pass: &Pass<'_>, task: &Task) -> bool {
    matches!(NodeCondition::for_task(pass, task), NodeCondition::Down | NodeCondition::Removed)
}

/// Returns whether the task may still be running. A singleton on an unreachable node may run until
/// its lease expires.
pub(crate) fn may_be_running(pass: &Pass<'_>, task: &Task) -> bool {
    (task.occupies_node() && !is_node_lost(pass, task))
        || lease_expiry(pass, task).is_some_and(|end| end > pass.now)
}

/// Returns the lease expiry of a singleton on an unreachable node.
pub(crate) fn lease_expiry(pass: &Pass<'_>, task: &Task) -> Option<UnixTime> {
    if !lease::is_singleton(task) || task.node_id().is_none() {
        return None;
    }

    // Find the latest time at which the node can have renewed the lease. That is when the task was
    // orphaned or the node was marked as down. The time of a node's removal is not stored, so the
    // present is assumed until the task is orphaned.
    let last_contact = match pass.node_of(task) {
        _ if task.state() == TaskState::Orphaned => status_time(task),
        _ if !task.occupies_node() => return None,
        None => pass.now,
        Some(node) if node.is_down() => {
            let since = node.status.as_ref().and_then(|s| s.since.as_ref());
            since.map_or(pass.now, UnixTime::from)
        }
        Some(_) => return None,
    };

    Some(lease::expiry(pass.view.cluster(), last_contact, steady_since(pass)))
}

/// Returns the time at which a replacement can start even though the stopping task `old` has not
/// reported termination.
pub(crate) fn stop_deadline(pass: &Pass<'_>, old: &Task) -> UnixTime {
    match lease_expiry(pass, old) {
        Some(end) => end,
        // A singleton on a reachable node must never overlap, so only its report ends the wait.
        None if lease::is_singleton(old) => UnixTime::MAX,
        None => pass.changed_at(old) + stop_timeout(old),
    }
}

/// Returns the maximum time to wait for the task to stop.
pub(crate) fn stop_timeout(task: &Task) -> Duration {
    let configured = task.container().and_then(|container| container.stop_grace_period.as_ref());
    let grace_period = to_std_or(configured, defaults::STOP_GRACE_PERIOD);
    grace_period.saturating_add(STOP_MARGIN)
}
