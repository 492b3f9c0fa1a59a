//! Removal of managed volumes. The object is retained until the nodes have deleted all of its copies.

use swarm_api::object::Stored;
use swarm_api::volume::claim;
use swarm_api::{Node, Service, Task, Volume};
use swarm_raft_store::Transaction;

use crate::error::ApiError;

/// Marks a volume and its copies for deletion. Fails if it is in use.
pub fn remove(tx: &mut Transaction, mut volume: Volume, now: i64) -> Result<(), ApiError> {
    let (view, name) = (tx.view(), volume.name());
    let in_use =
        |user: String| Err(ApiError::Conflict(format!("volume {name} is in use by {user}")));
    if let Some(service) = view.all::<Service>().find(|s| claim::find_mount(s, name).is_some()) {
        return in_use(format!("service {}", service.name()));
    }
    let is_bound = |task: &&Task| {
        !task.is_terminal() && task.volumes.iter().any(|bound| bound.volume_id == volume.id)
    };
    // The tasks of a node that is down cannot be confirmed as stopped, and must not block the removal indefinitely.
    let is_node_up = view.get::<Node>(&volume.node_id).is_some_and(|n| !n.is_down());
    if let Some(task) = view.tasks_by_node(&volume.node_id).find(is_bound).filter(|_| is_node_up) {
        return in_use(format!("task {}, which has not stopped yet", task.slot_name()));
    }
    if let Some(operation) = &volume.operation {
        return in_use(format!("a {} in progress", operation.kind().noun()));
    }
    volume.retire_current_copy(now);
    volume.retained.iter_mut().for_each(|copy| copy.expired = true);
    volume.pending_delete = true;
    Ok(tx.update(volume)?)
}
