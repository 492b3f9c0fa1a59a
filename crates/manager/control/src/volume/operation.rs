//! Steps that all volume operations share: preconditions, start, cancellation and the response.

use swarm_access::error::ApiError;
use swarm_api::Node;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_orchestrator::volume::remedy::may_still_serve;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use super::lookup;
use crate::context::ControlContext;

/// Position of the operation among the IDs that a request generates.
const OPERATION_ID_INDEX: usize = 0;

/// Returns the ID of the operation that the request starts. It is stable across retries.
pub fn new_id(context: &ControlContext) -> String {
    context.nth_new_id(OPERATION_ID_INDEX)
}

/// Returns an operation in its first phase.
pub fn new(
    id: &str,
    kind: VolumeOperationKind,
    node_id: &Id<Node>,
    now: UnixTime,
) -> VolumeOperation {
    VolumeOperation {
        id: id.to_owned(),
        kind: kind.into(),
        node_id: node_id.into(),
        started_at: Some(now.into()),
        phase_changed_at: Some(now.into()),
        ..VolumeOperation::default()
    }
}

/// Starts an operation for a user and writes the volume, which may be a new object. Fails if the
/// volume is busy.
pub fn start(
    tx: &mut Transaction,
    mut volume: Volume,
    mut operation: VolumeOperation,
    now: UnixTime,
) -> Result<(), ApiError> {
    ensure_idle(&mut volume, now)?;
    if operation.kind().creates_generation() {
        operation.generation = volume.allocate_generation();
    }
    volume.operation = Some(operation);

    let is_stored = volume.meta.is_some();
    if is_stored {
        tx.update(volume)?;
    } else {
        tx.create(volume)?;
    }
    Ok(())
}

/// Makes the volume available for a user's operation. An automatic verification yields: it is
/// canceled and scheduled again. Fails if any other operation is in progress.
pub fn ensure_idle(volume: &mut Volume, now: UnixTime) -> Result<(), ApiError> {
    let Some(operation) = &volume.operation else { return Ok(()) };
    let is_automatic_verification =
        operation.automatic && operation.kind() == VolumeOperationKind::Verify;
    if !is_automatic_verification {
        let name = volume.name();
        let noun = operation.kind().noun();
        return Err(ApiError::Conflict(format!(
            "a {noun} of volume {name} is in progress: wait for it, or cancel it with 'swarmctl \
             volume cancel {name}'"
        )));
    }

    volume.end_operation(VolumePhase::Canceled, "postponed for another operation", now);
    volume.backup.get_or_insert_default().next_verify_at = Some(now.into());
    Ok(())
}

/// Returns the ready node that has the current copy. Fails if there is none, or if another copy may
/// be newer.
pub fn copy_node<'v>(view: &'v View, volume: &Volume) -> Result<&'v Node, ApiError> {
    let node = ready_owner(view, volume)?;
    let name = volume.name();

    let problem = if !volume.conflicts.is_empty() {
        format!("has conflicting copies: see 'swarmctl volume copy ls {name}'")
    } else if volume.awaits_inventories {
        "may have a newer copy, because the cluster was recovered: see 'swarmctl volume ls'".into()
    } else {
        return Ok(node);
    };
    Err(ApiError::Conflict(format!("volume {name} {problem}")))
}

/// Returns whether the volume has data that a user could still choose to keep.
pub fn has_available_data(view: &View, volume: &Volume) -> bool {
    ready_owner(view, volume).is_ok() || !volume.conflicts.is_empty()
}

/// Rejects the replacement of data that a task on a down node may still be writing to, unless the
/// user has stated that the node is off. Confirming the replacement does not state that.
pub fn check_not_served(view: &View, volume: &Volume, node_is_off: bool) -> Result<(), ApiError> {
    if node_is_off || !may_still_serve(view, volume) {
        return Ok(());
    }
    Err(ApiError::Conflict(format!(
        "node {} is down, but its task may still be serving clients from volume {}: start the \
         node's daemon, or turn the host off and use --node-is-off",
        volume.hostname,
        volume.name()
    )))
}

fn ready_owner<'v>(view: &'v View, volume: &Volume) -> Result<&'v Node, ApiError> {
    let hostname = &volume.hostname;
    let problem = match view.owner_of(volume) {
        None if volume.node_id().is_none() => "has no current copy".to_owned(),
        None => format!("is on node {hostname}, which was removed"),
        Some(node) if !node.is_ready() => format!("is on node {hostname}, which is not ready"),
        Some(_) if volume.is_reverted() => {
            format!("is outdated, because node {hostname} was reverted to an older disk")
        }
        Some(_) if volume.condition() == VolumeCondition::Missing => {
            format!("no longer exists on node {hostname}")
        }
        Some(node) => return Ok(node),
    };
    Err(ApiError::Conflict(format!("volume {} {problem}", volume.name())))
}

/// Returns the volumes of an operation, or `None` if no volume has it. The volume with the name or
/// ID `reference` is listed first.
pub fn find_response(
    view: &View,
    operation_id: &str,
    reference: &str,
) -> Option<VolumeOperationResponse> {
    let mut volumes: Vec<Volume> = view
        .all::<Volume>()
        .filter(|volume| volume.find_operation(operation_id).is_some())
        .cloned()
        .collect();
    if volumes.is_empty() {
        return None;
    }

    volumes.sort_by_key(|volume| {
        let is_requested = volume.id == reference || volume.name() == reference;
        if is_requested { 0 } else { 1 }
    });
    Some(VolumeOperationResponse { volumes, operation_id: operation_id.to_owned() })
}

/// Returns the response for an operation that this request, or an earlier attempt of it, has
/// committed.
pub fn respond(
    context: &ControlContext,
    id: &str,
    reference: &str,
) -> Result<VolumeOperationResponse, ApiError> {
    find_response(&context.store.view(), id, reference)
        .ok_or_else(|| ApiError::NotFound(format!("volume {reference} was removed concurrently")))
}

/// Cancels the operation of a volume and of the volumes that move with it.
pub(crate) async fn cancel(
    context: &ControlContext,
    request: CancelVolumeOperationRequest,
) -> Result<VolumeOperationResponse, ApiError> {
    let reference = &request.volume;
    let now = context.clock.now();

    let canceled_id = context
        .write_idempotent(|tx| {
            let view = tx.view().clone();
            let volume = lookup::managed(context, &view, reference)?;
            let Some(operation) = &volume.operation else {
                let message = format!("volume {} has no operation in progress", volume.name());
                return Err(ApiError::Conflict(message));
            };

            for member in view.all::<Volume>() {
                if member.operation.as_ref().is_some_and(|other| other.id == operation.id) {
                    // The lookup checks that the caller may access this volume too.
                    let mut member = lookup::managed(context, &view, &member.id)?;
                    member.end_operation(VolumePhase::Canceled, "canceled by a user", now);
                    tx.update(member)?;
                }
            }
            Ok(operation.id.clone())
        })
        .await?;

    let id = match canceled_id {
        Some(id) => id,
        // An earlier attempt of this request has canceled the operation.
        None => {
            let history = lookup::managed(context, &context.store.view(), reference)?.history;
            let canceled = history.into_iter().rfind(|op| op.phase() == VolumePhase::Canceled);
            canceled.unwrap_or_default().id
        }
    };
    respond(context, &id, reference)
}
