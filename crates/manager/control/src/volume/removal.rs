//! Removal of managed volumes. The object is retained until the nodes have deleted all of its
//! copies.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Service, Volume};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::{RemoveVolumeRequest, RemoveVolumeResponse};
use swarm_spec::volume::claim;

use super::{lookup, operation};
use crate::context::ControlContext;
use crate::in_use::bound_tasks;

/// Removes a managed volume; see [`remove`].
pub async fn remove_volume(
    context: &ControlContext,
    request: RemoveVolumeRequest,
) -> Result<RemoveVolumeResponse, ApiError> {
    let now = context.clock.now();

    context
        .write_idempotent(|tx| {
            let mut volume = lookup::managed(context, tx.view(), &request.volume)?;
            operation::ensure_idle(&mut volume, now)?;
            remove(tx, volume, now)
        })
        .await?;
    Ok(RemoveVolumeResponse {})
}

/// Marks a volume and its copies for deletion. Fails if it is in use.
pub fn remove(tx: &mut Transaction, mut volume: Volume, now: UnixTime) -> Result<(), ApiError> {
    if let Some(user) = find_user(tx.view(), &volume) {
        return Err(ApiError::Conflict(format!("volume {} is in use by {user}", volume.name())));
    }

    // The current copy joins the retained ones. Nodes delete the retained copies that have expired.
    volume.retire_current_copy(now);
    for copy in &mut volume.retained {
        copy.expired = true;
    }
    volume.pending_delete = true;
    Ok(tx.update(volume)?)
}

/// Describes a service, task or operation that uses the volume.
fn find_user(view: &View, volume: &Volume) -> Option<String> {
    let mut services = view.all::<Service>();
    if let Some(service) =
        services.find(|service| claim::find_mount(service, volume.name()).is_some())
    {
        return Some(format!("service {}", service.name()));
    }

    // The tasks of a node that is down cannot be confirmed as stopped, and must not block the
    // removal indefinitely.
    let is_node_up = view.owner_of(volume).is_some_and(|node| !node.is_down());
    if is_node_up && let Some(task) = bound_tasks(view, volume).next() {
        return Some(format!("task {}, which has not stopped yet", task.slot_name()));
    }

    let operation = volume.operation.as_ref()?;
    Some(format!("a {} in progress", operation.kind().noun()))
}
