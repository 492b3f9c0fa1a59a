//! Removal of managed volumes. Their copies are retained like outdated ones unless they are purged,
//! and the object remains until the nodes have deleted all of them.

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
use crate::operator;

/// Removes a managed volume; see [`remove`].
pub async fn remove_volume(
    context: &ControlContext,
    request: RemoveVolumeRequest,
) -> Result<RemoveVolumeResponse, ApiError> {
    let now = context.clock.now();

    context
        .write_idempotent(|tx| {
            let name = lookup::authorized_name(context, tx.view(), &request.volume)?;

            // Earlier volumes of this name may have belonged to another stack.
            let is_admin = operator::restricted_client(context.client.as_ref()).is_none();
            let has_purged = request.purge && is_admin && purge_removed(tx, &name)?;
            if has_purged && tx.view().by_name::<Volume>(&name).is_none() {
                return Ok(());
            }

            let mut volume = lookup::managed(context, tx.view(), &request.volume)?;
            operation::ensure_idle(&mut volume, now)?;
            let retention = if request.purge { Copies::Purge } else { Copies::Retain };
            remove(tx, volume, retention, now)
        })
        .await?;
    Ok(RemoveVolumeResponse {})
}

/// Fate of the copies of a removed volume.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Copies {
    Retain,
    Purge,
}

/// Marks a volume as removed, which frees its name. Fails if it is in use.
pub fn remove(
    tx: &mut Transaction,
    mut volume: Volume,
    copies: Copies,
    now: UnixTime,
) -> Result<(), ApiError> {
    if let Some(user) = find_user(tx.view(), &volume) {
        return Err(ApiError::Conflict(format!("volume {} is in use by {user}", volume.name())));
    }

    volume.remove(now);
    if copies == Copies::Purge {
        expire_copies(&mut volume);
    }
    Ok(tx.update(volume)?)
}

/// Expires the copies of the removed volumes called `name`. Returns whether there are such volumes.
fn purge_removed(tx: &mut Transaction, name: &str) -> Result<bool, ApiError> {
    let removed = tx.view().pending_delete::<Volume>().filter(|volume| volume.copy_name() == name);
    let removed: Vec<Volume> = removed.cloned().collect();
    let exists = !removed.is_empty();

    for mut volume in removed {
        expire_copies(&mut volume);
        tx.update(volume)?;
    }
    Ok(exists)
}

/// Makes the nodes delete the retained copies.
fn expire_copies(volume: &mut Volume) {
    for copy in &mut volume.retained {
        copy.expired = true;
    }
}

/// Describes a service, task or operation that uses the volume.
fn find_user(view: &View, volume: &Volume) -> Option<String> {
    if let Some(service) = view.all::<Service>().find(|service| claim::uses(service, volume)) {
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
