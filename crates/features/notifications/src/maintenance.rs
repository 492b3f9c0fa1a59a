//! Decides which problems are an expected part of a drain, a reboot or an upgrade. Pure.

use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{EventType, Node, NodeAvailability, NodeRole, UpgradeState};
use swarm_problem::Problem;
use swarm_problem::node::NODE_DOWN;
use swarm_raft_store::View;

use crate::finding::group;

/// Time after a reboot of the cluster for which the counts of failed requests still show it.
const AFTERMATH: Duration = Duration::from_secs(60);

/// Returns whether planned maintenance explains the problem.
pub(crate) fn explains(view: &View, problem: &Problem, now: UnixTime) -> bool {
    let node = |id: &str| view.get::<Node>(Id::new(id));
    if !problem.node_id.is_empty() {
        return node(&problem.node_id).is_some_and(|node| is_restarting(view, node));
    }

    let mut missing = problem.caused_by.iter().filter(|cause| cause.code == NODE_DOWN.code);
    if let Some(own) = node(problem.object_id()) {
        // A manager can be drained permanently, and its loss endangers the quorum.
        let is_retired = is_drained(own) && own.role() == NodeRole::Worker;
        let is_absence = problem.code == NODE_DOWN.code || missing.next().is_some();
        return is_absence && (is_retired || is_restarting(view, own));
    }

    // Applications rarely declare all that they depend on. The reboot checks them itself.
    let is_symptom =
        problem.occurrence.is_empty() || group(problem) == Some(EventType::DeployFailed);
    if is_symptom && is_cluster_rebooting(view, now) {
        return true;
    }

    let mut nodes = missing.filter_map(|cause| node(&cause.object_id));
    nodes.any(|node| is_drained(node) || is_restarting(view, node))
}

fn is_drained(node: &Node) -> bool {
    node.availability() == NodeAvailability::Drain
}

/// Returns whether the node's host or daemon is expected to go away and return.
fn is_restarting(view: &View, node: &Node) -> bool {
    let upgrade = view.cluster().and_then(|cluster| cluster.upgrade.as_ref());
    let mut installs = upgrade.into_iter().flat_map(|upgrade| &upgrade.installs);
    node.is_in_maintenance()
        || node.is_shutting_down()
        || installs.any(|install| install.node_id == node.id)
}

fn is_cluster_rebooting(view: &View, now: UnixTime) -> bool {
    let Some(reboot) = view.cluster().and_then(|cluster| cluster.reboot.as_ref()) else {
        return false;
    };
    let ended_at = reboot.ended_at.map_or(now, UnixTime::from);
    reboot.state() != UpgradeState::Failed && now.saturating_duration_since(ended_at) < AFTERMATH
}
