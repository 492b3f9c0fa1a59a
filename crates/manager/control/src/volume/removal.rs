//! Removal of managed volumes. The object is retained until the nodes have deleted all of its copies.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Node, Service, Volume};
use swarm_raft_store::Transaction;
use swarm_rpc::{RemoveVolumeRequest, RemoveVolumeResponse};
use swarm_spec::volume::claim;

use super::{lookup, operation};
use crate::context::ControlContext;
use crate::in_use::bound_tasks;

pub async fn remove_volume(
    context: &ControlContext,
    request: RemoveVolumeRequest,
) -> Result<RemoveVolumeResponse, ApiError> {
    let now = context.clock.now_nanos();
    let commit = context.write_idempotent(|tx| {
        let mut volume = lookup::managed(context, tx.view(), &request.volume)?;
        operation::ensure_idle(&mut volume, now)?;
        remove(tx, volume, now)
    });
    commit.await.map(|_| RemoveVolumeResponse {})
}

/// Marks a volume and its copies for deletion. Fails if it is in use.
pub fn remove(tx: &mut Transaction, mut volume: Volume, now: i64) -> Result<(), ApiError> {
    let (view, name) = (tx.view(), volume.name());
    let in_use =
        |user: String| Err(ApiError::Conflict(format!("volume {name} is in use by {user}")));
    if let Some(service) = view.all::<Service>().find(|s| claim::find_mount(s, name).is_some()) {
        return in_use(format!("service {}", service.name()));
    }
    // The tasks of a node that is down cannot be confirmed as stopped, and must not block the removal indefinitely.
    let is_node_up = view.get::<Node>(&volume.node_id).is_some_and(|n| !n.is_down());
    if let Some(task) = bound_tasks(view, &volume).next().filter(|_| is_node_up) {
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
