//! Keeps a task that has never run from pinning its service to a node that rejects it.
//!
//! The first task of a service creates its managed volumes, even if the node then rejects the task.
//! Such volumes follow the next task. They are moved instead of being created again, so a mistake
//! about their contents loses no data.

use std::collections::BTreeSet;

use swarm_api::{Task, TaskState, Volume, VolumeCondition};

use crate::pass::Pass;

/// Size up to which a volume counts as empty. An empty directory has a size too, and the node may
/// have copied a few files of the image.
const MAX_UNUSED_BYTES: u64 = 1 << 20;

/// Returns the IDs of the nodes that have rejected the spec of `task`.
pub(super) fn rejecting_nodes<'p>(pass: &'p Pass<'_>, task: &Task) -> BTreeSet<&'p str> {
    let mut node_ids = BTreeSet::new();
    for other in pass.tasks_of_service(task.service_id()) {
        if other.spec_version == task.spec_version && other.was_rejected_by_node() {
            node_ids.insert(other.node_id.as_str());
        }
    }
    node_ids
}

/// Returns whether the node of `volumes` has rejected the spec of `task`, and no task has used them.
pub(crate) fn has_rejected_unused(pass: &Pass<'_>, task: &Task, volumes: &[&Volume]) -> bool {
    let is_unused = |volume: &&Volume| {
        volume.condition() == VolumeCondition::Present
            && volume.size_bytes <= MAX_UNUSED_BYTES
            && volume.bound_services.len() <= 1
    };
    if volumes.is_empty() || !volumes.iter().all(is_unused) {
        return false;
    }

    let has_started = |task: &Task| {
        task.running_since.is_some()
            || (TaskState::Starting..=TaskState::Complete).contains(&task.state())
            || task.state() == TaskState::Failed
    };
    let rejecting = rejecting_nodes(pass, task);
    volumes.iter().all(|volume| rejecting.contains(volume.node_id.as_str()))
        && !pass.tasks_of_service(task.service_id()).any(has_started)
}
