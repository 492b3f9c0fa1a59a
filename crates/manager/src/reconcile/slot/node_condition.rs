//! What a task's node means for it, and until when a task that has to go may still run. Another task of its slot waits for that.

use std::time::Duration;

use swarm_api::time::{nanos, or_default, to_nanos};
use swarm_api::{NodeAvailability, Task, TaskState, defaults};

use super::status_at;
use crate::dispatch::lease;
use crate::reconcile::pass::Pass;

/// How long beyond its grace period a task may take to stop before its replacement runs nevertheless: a container that
/// the kernel does not let go must not hold its slot for ever.
const STOP_MARGIN: Duration = Duration::from_secs(60);

/// The state of a node, as far as it matters to one of its tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeCondition {
    /// The task may stay. That also holds for a task that has no node yet.
    Healthy,
    /// The task has to leave the node, which goes on running it until then.
    Draining,
    /// Nothing is heard of the node.
    Down,
    /// The node was removed from the cluster.
    Removed,
}

impl NodeCondition {
    pub(crate) fn for_task(pass: &Pass<'_>, task: &Task) -> NodeCondition {
        if task.node_id.is_empty() {
            return NodeCondition::Healthy;
        }
        match pass.node(&task.node_id) {
            None => NodeCondition::Removed,
            Some(node) if node.is_down() => NodeCondition::Down,
            Some(node) if node.availability() == NodeAvailability::Drain => NodeCondition::Draining,
            // The node is fine, but the task is to move off it.
            Some(_) if !task.eviction_reason.is_empty() => NodeCondition::Draining,
            Some(_) => NodeCondition::Healthy,
        }
    }
}

/// Whether the task's node was removed or is not heard of.
pub(crate) fn is_node_lost(pass: &Pass<'_>, task: &Task) -> bool {
    matches!(NodeCondition::for_task(pass, task), NodeCondition::Down | NodeCondition::Removed)
}

/// Whether the task may still run somewhere. A singleton may also run on a node that is not heard of, until its lease ends.
pub(crate) fn may_run(pass: &Pass<'_>, task: &Task) -> bool {
    task.is_on_node() && !is_node_lost(pass, task)
        || lease_expiry(pass, task).is_some_and(|end| end > pass.now)
}

/// When the lease of a singleton ends whose node is not heard of, nanoseconds since the epoch.
pub(crate) fn lease_expiry(pass: &Pass<'_>, task: &Task) -> Option<i64> {
    if !lease::is_singleton(task) || task.node_id.is_empty() {
        return None;
    }
    let last_contact = match pass.node(&task.node_id) {
        _ if task.state() == TaskState::Orphaned => status_at(task),
        _ if !task.is_on_node() => return None,
        None => pass.now,
        Some(node) if node.is_down() => {
            let since = node.status.as_ref().and_then(|s| s.since.as_ref());
            since.map_or(pass.now, to_nanos)
        }
        Some(_) => return None,
    };
    Some(last_contact.saturating_add(nanos(lease::DURATION + lease::SKEW)))
}

/// When another task of its slot may run although `old`, which was told to stop, has not been reported as ended.
pub(crate) fn stop_deadline(pass: &Pass<'_>, old: &Task) -> i64 {
    match lease_expiry(pass, old) {
        Some(end) => end,
        None if lease::is_singleton(old) => i64::MAX,
        None => pass.changed_at(old).saturating_add(stop_timeout(old)),
    }
}

/// How long a task may take to stop, nanoseconds.
pub(crate) fn stop_timeout(task: &Task) -> i64 {
    let configured = task.container().and_then(|container| container.stop_grace_period.as_ref());
    let grace = or_default(configured, defaults::STOP_GRACE_PERIOD);
    nanos(grace.saturating_add(STOP_MARGIN))
}
