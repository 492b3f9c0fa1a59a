//! Marks tasks as orphaned when their node has been down for a long time.

use std::time::Duration;

use swarm_api::time::{nanos, to_nanos};
use swarm_api::{Node, TaskState};

use crate::pass::Pass;
use crate::pass::wake::WakeupTime;

/// Time a node must be down before its tasks are orphaned, which frees their addresses and ports and lets them be deleted. If the
/// node returns, it is instructed to stop them.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Orphans the service's tasks on nodes that have been down for `ORPHAN_TIMEOUT`.
pub(crate) fn orphan_tasks(pass: &mut Pass<'_>, service_id: &str, wakeup: &mut WakeupTime) {
    let mut orphaned = Vec::new();
    for task in pass.tasks_of_service(service_id).filter(|t| t.occupies_node()) {
        match pass.node(&task.node_id).and_then(orphan_deadline) {
            Some(time) if time > pass.now => wakeup.request_at(time),
            Some(_) => orphaned.push(task.id.clone()),
            None => {}
        }
    }

    for id in orphaned {
        pass.set_observed_state(&id, TaskState::Orphaned, "node has been down for 24 hours");
    }
}

/// Returns the time at which the node's tasks are orphaned, or `None` if the node is not down.
fn orphan_deadline(node: &Node) -> Option<i64> {
    if !node.is_down() {
        return None;
    }

    let since = node.status.as_ref()?.since.as_ref()?;
    Some(to_nanos(since).saturating_add(nanos(ORPHAN_TIMEOUT)))
}
