//! Tasks on a node that is down. Such a task may well be running, and stopping it gains nothing
//! until another one can take its place.
//!
//! The task is therefore *held*: it keeps its desired state, while its replacement waits for a
//! node. Once the replacement has one, the task is shut down. If the task's node returns first, the
//! replacement is the redundant one. So a task that is tied to its node, whether by a volume, a
//! constraint or a lack of capacity, survives a partition of any length.

use std::borrow::Borrow;
use std::time::Duration;

use swarm_api::{NodeAvailability, Service, Task, TaskState};

use crate::pass::Pass;
use crate::slot::bound_copy::is_live;

/// Maximum time for which no replacements are created after most nodes have failed together.
pub const EVICTION_PAUSE: Duration = Duration::from_secs(60);

/// Returns whether `task`, one of `slot_tasks`, is on a node that is down and keeps its place.
pub(super) fn is_held<T: Borrow<Task>>(
    pass: &Pass<'_>,
    service: &Service,
    task: &Task,
    slot_tasks: &[T],
) -> bool {
    let has_started = is_live(task) && task.state() >= TaskState::Starting;
    // A drain is a request to stop the tasks, whether or not they can move.
    let node = pass.node_of(task).filter(|node| node.availability() != NodeAvailability::Drain);
    let is_node_down = node.is_some_and(|node| node.is_down());
    // The job orchestrator counts such a task as ended once eviction is not paused, and a global
    // one is never replaced.
    let has_ended = service.is_job() && !is_eviction_paused(pass, task);
    if !has_started || !is_node_down || has_ended || service.is_global() {
        return false;
    }

    for other in slot_tasks {
        let other: &Task = other.borrow();
        if other.id != task.id && is_live(other) && other.node_id().is_some() {
            return false;
        }
    }
    true
}

/// Returns whether the task must not even get a replacement yet.
pub(super) fn is_eviction_paused(pass: &Pass<'_>, task: &Task) -> bool {
    pass.node_of(task).is_some_and(|node| node.is_eviction_paused())
}
