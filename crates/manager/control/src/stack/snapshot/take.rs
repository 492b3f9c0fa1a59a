//! Starts a snapshot, and waits for the orchestrator to end it.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_access::error::ApiError;
use swarm_api::snapshot_ref::Cause;
use swarm_api::stack::snapshots::{MAX_DURATION, MAX_SNAPSHOTS};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;
use tokio::time::timeout;

use super::{all, scope, volumes_of};
use crate::context::ControlContext;
use crate::operator;
use crate::volume::operation;

/// Position of the snapshot among the IDs that a request generates, beyond those of a deployment.
const ID_INDEX: usize = 1 << 24;
/// Time for which one attempt of a request waits. It is below the timeout of clients.
const ATTEMPT_TIME: Duration = Duration::from_secs(5);

/// Takes a snapshot that stays until a user removes it.
pub async fn create(
    context: &ControlContext,
    request: CreateStackSnapshotRequest,
) -> Result<CreateStackSnapshotResponse, ApiError> {
    operator::check_stack(context.client.as_ref(), &request.stack)?;
    Ok(CreateStackSnapshotResponse { id: take(context, &request.stack, Cause::Request).await? })
}

/// Returns the ID of the snapshot that the request takes. It is stable across retries.
pub fn new_id(context: &ControlContext) -> String {
    context.nth_new_id(ID_INDEX)
}

/// Takes a snapshot, or continues to wait for that of an earlier attempt, and returns its ID. The
/// future is boxed, because the write path calls this function and is called by it.
pub fn take<'a>(
    context: &'a ControlContext,
    stack: &'a str,
    cause: Cause,
) -> BoxFuture<'a, Result<String, ApiError>> {
    Box::pin(async move {
        let id = new_id(context);
        context.write(|tx| begin(context, tx, stack, &id, cause)).await?;
        await_end(context, stack, &id).await?;
        Ok(id)
    })
}

/// Waits until the operation `id` on the stack's volumes has succeeded. Fails with
/// [`ApiError::TakingSnapshot`] if the client has to continue the wait in another attempt.
pub async fn await_end(context: &ControlContext, stack: &str, id: &str) -> Result<(), ApiError> {
    // A caller without a request ID, such as a controller, cannot continue in a retry.
    let limit = if context.idempotency_key.is_some() { ATTEMPT_TIME } else { MAX_DURATION };
    let ended = timeout(limit, wait(context, stack, id)).await;
    ended.unwrap_or_else(|_| Err(ApiError::TakingSnapshot(stack.to_owned())))
}

pub(super) fn begin(
    context: &ControlContext,
    tx: &mut Transaction,
    stack: &str,
    id: &str,
    cause: Cause,
) -> Result<(), ApiError> {
    let view = tx.view().clone();
    if find_operation(&view, stack, id).is_some() {
        return Ok(());
    }

    // The write check has examined the state after the update instead.
    if cause == Cause::Request {
        scope::check_complete(context, &view, stack)?;
        check_limit(&view, stack)?;
    }
    let volumes: Vec<&Volume> = volumes_with_data(&view, stack).collect();
    if volumes.is_empty() {
        crate::stack::lookup::require_stack(&view, stack)?;
        return Err(ApiError::Conflict(format!("stack {stack} has no managed volume")));
    }
    scope::authorize(context, &view, volumes.iter().copied())?;

    let now = context.clock.now();
    let snapshot = new_record(&view, stack, id, cause, volumes.len());
    for volume in volumes {
        let node = operation::copy_node(&view, volume)?;
        let mut volume = volume.clone();
        let state = VolumeOperation {
            generation: volume.allocate_generation(),
            snapshot: Some(snapshot.clone()),
            ..operation::new(id, VolumeOperationKind::Snapshot, node.id(), now)
        };
        operation::start(tx, volume, state, now)?;
    }
    Ok(tx.create(scope::capture_services(&view, stack, id))?)
}

/// Returns the stack's volumes, except those that are about to be created empty.
pub(in crate::stack) fn volumes_with_data<'v>(
    view: &'v View,
    stack: &str,
) -> impl Iterator<Item = &'v Volume> {
    volumes_of(view, stack).filter(|volume| volume.node_id().is_some())
}

/// Returns the record of a snapshot that has not been captured yet.
pub(super) fn new_record(
    view: &View,
    stack: &str,
    id: &str,
    cause: Cause,
    volume_count: usize,
) -> SnapshotRef {
    SnapshotRef {
        id: id.to_owned(),
        stack: stack.to_owned(),
        cause: cause.into(),
        revision: view.by_name::<Stack>(stack).map_or(0, Stack::latest_revision),
        volume_count: u32::try_from(volume_count).unwrap_or(u32::MAX),
        captured_at: None,
    }
}

/// Fails if the stack has the maximum number of snapshots that only a user removes.
pub(super) fn check_limit(view: &View, stack: &str) -> Result<(), ApiError> {
    let is_lasting = |cause| !matches!(cause, Cause::Update | Cause::Clone);
    let mut lasting = all(view, stack).into_iter().filter(|s| is_lasting(s.record.cause()));
    if lasting.nth(MAX_SNAPSHOTS as usize - 1).is_none() {
        return Ok(());
    }
    Err(ApiError::Conflict(format!(
        "stack {stack} has {MAX_SNAPSHOTS} snapshots: remove one of 'swarmctl stack snapshot ls {stack}'"
    )))
}

/// Returns the operation `id` on the stack's volumes, whether it is in progress or has ended.
pub fn find_operation<'v>(view: &'v View, stack: &str, id: &str) -> Option<&'v VolumeOperation> {
    volumes_of(view, stack).find_map(|volume| volume.find_operation(id))
}

async fn wait(context: &ControlContext, stack: &str, id: &str) -> Result<(), ApiError> {
    let mut subscription = context.store.subscribe();
    loop {
        let view = context.store.view();
        let state = find_operation(&view, stack, id);
        match state.map(VolumeOperation::phase) {
            Some(VolumePhase::Succeeded) => return Ok(()),
            Some(VolumePhase::Preparing | VolumePhase::Finalizing) => {}
            Some(VolumePhase::Failed | VolumePhase::Canceled) | None => {
                let error = state.map_or("its volumes were removed", |state| &state.error);
                let noun =
                    match state.and_then(|state| state.snapshot.as_ref()).map(SnapshotRef::cause) {
                        Some(Cause::Backup) => "backup",
                        Some(Cause::Restore) => "restore",
                        _ => "snapshot",
                    };
                return Err(ApiError::Conflict(format!(
                    "the {noun} of stack {stack} failed, so nothing was changed: {error}"
                )));
            }
        }

        if subscription.next_without_tasks().await.is_err() {
            subscription.resync();
        }
    }
}
