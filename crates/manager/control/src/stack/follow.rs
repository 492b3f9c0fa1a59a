//! The effect of deployments and rollbacks on a stack that follows a Git repository, which is
//! recorded in their transaction. The gitops feature performs the syncs.

use swarm_access::error::ApiError;
use swarm_api::id::random_id;
use swarm_api::object::Stored;
use swarm_api::stack::gitops;
use swarm_api::time::UnixTime;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use super::sync_status::{self, Transition};
use crate::context::ControlContext;
use crate::service::warnings::trust_violations;

/// Index of the new sync ID among the IDs that a request generates. The objects of a deployment
/// take their indexes from the low end, so the largest index cannot collide with them.
const SYNC_ID_INDEX: usize = usize::MAX;

/// Rejects a sync unless it comes from the stack's controller, and nothing has superseded it since
/// it started.
pub fn check_attempt(
    context: &ControlContext,
    view: &View,
    name: &str,
    attempt: &SyncAttempt,
) -> Result<(), ApiError> {
    if !is_controller(context.client.as_ref(), name) {
        let message = format!("only the controller of stack {name} may report a commit");
        return Err(ApiError::Denied(message));
    }

    let (_, follow) = find(view, name)?;
    if follow.sync_id != attempt.sync_id || follow.state() == SyncState::Suspended {
        return Err(ApiError::Conflict(format!("the sync of stack {name} was superseded")));
    }
    Ok(())
}

/// Records a deployment or rollback if the stack is followed. `transition` is `None` for a
/// deployment that is not a sync. Returns a warning about the effect on following.
pub(super) fn record_change(
    context: &ControlContext,
    tx: &mut Transaction,
    name: &str,
    transition: Option<Transition<'_>>,
) -> Result<Option<String>, ApiError> {
    let Ok((_, follow)) = find(tx.view(), name) else { return Ok(None) };

    match transition {
        None => {
            if is_controller(context.client.as_ref(), name)
                || follow.state() == SyncState::Suspended
            {
                return Ok(None);
            }
            Ok(Some(format!(
                "stack {name} follows a repository, so a later sync replaces this deployment: to \
                 keep it, run 'swarmctl stack suspend {name}'"
            )))
        }
        Some(Transition::Applied(attempt, revision)) => {
            let attempt = with_trust_warnings(tx.view(), name, attempt);
            advance(context, tx, name, Transition::Applied(&attempt, revision))?;
            Ok(None)
        }
        Some(transition @ Transition::Suspend(_)) => {
            advance(context, tx, name, transition)?;
            Ok(Some(format!(
                "a rollback suspends following: to continue, run 'swarmctl stack resume {name}'"
            )))
        }
        Some(transition) => {
            advance(context, tx, name, transition)?;
            Ok(None)
        }
    }
}

/// Adds the stack's violations of the trust policy to the warnings of a sync, because no user sees
/// its response.
fn with_trust_warnings(view: &View, name: &str, attempt: &SyncAttempt) -> SyncAttempt {
    let services = crate::operator::ownership::members::<Service>(view, name);
    let violations = services.flat_map(|service| trust_violations(view, service));
    SyncAttempt {
        warnings: violations.chain(attempt.warnings.clone()).collect(),
        ..attempt.clone()
    }
}

/// Suspends the stacks whose repository the revoked `client` has selected. The client could otherwise
/// keep deploying by pushing to it.
pub fn suspend_followed_by(
    context: &ControlContext,
    tx: &mut Transaction,
    client: &ApiClient,
) -> Result<(), ApiError> {
    let reason = format!("{}, who selected the repository, was revoked", client.name);
    let view = tx.view().clone();
    for stack in view.all::<Stack>() {
        let Some(follow) = &stack.follow else { continue };
        let is_selected_by_client = if follow.followed_by.is_empty() {
            // Version 0.1 has recorded only whether it was an admin.
            !follow.sign_builds && client.stacks.iter().any(|name| name == stack.name())
        } else {
            follow.followed_by == client.name
        };
        if is_selected_by_client {
            advance(context, tx, stack.name(), Transition::Hold(FollowHold::Admin, &reason))?;
        }
    }
    Ok(())
}

/// Suspends every followed stack after a recovery, whose state may lack the revocation of the caller
/// who selected the repository.
pub(crate) fn suspend_all(tx: &mut Transaction, now: UnixTime) -> Result<(), ApiError> {
    let view = tx.view().clone();
    for stored in view.all::<Stack>() {
        let mut stack = stored.clone();
        let Some(follow) = &mut stack.follow else { continue };

        if follow.state() != SyncState::Suspended {
            let hold = Transition::Hold(FollowHold::Recovery, "the cluster was recovered");
            sync_status::advance(follow, hold, &random_id(), now);
        } else if follow.hold() == FollowHold::None {
            follow.set_hold(FollowHold::Admin);
        }
        tx.update(stack)?;
    }
    Ok(())
}

/// Undoes [`suspend_all`] for the stacks whose repository a caller with a matching name has selected.
pub(crate) fn resume_recovered(
    context: &ControlContext,
    tx: &mut Transaction,
    is_resumed: impl Fn(&String) -> bool,
) -> Result<(), ApiError> {
    let view = tx.view().clone();
    for stack in view.all::<Stack>() {
        if let Some(follow) = &stack.follow
            && follow.hold() == FollowHold::Recovery
            && is_resumed(&follow.followed_by)
        {
            advance(context, tx, stack.name(), Transition::Restart)?;
        }
    }
    Ok(())
}

/// Applies `transition` to a followed stack.
pub fn advance(
    context: &ControlContext,
    tx: &mut Transaction,
    name: &str,
    transition: Transition<'_>,
) -> Result<(), ApiError> {
    let (stack, _) = find(tx.view(), name)?;
    let mut stack = stack.clone();

    let new_id = context.nth_new_id(SYNC_ID_INDEX);
    let now = context.clock.now();
    let follow = stack.follow.get_or_insert_default();
    sync_status::advance(follow, transition, &new_id, now);

    // The error of a later commit may have replaced that of the applied one. If the repository
    // returns to the applied commit, its revision has still failed.
    if let Transition::Reported(_, SyncOutcome::Unchanged, _) = transition
        && let Some(status) = follow.status.as_mut().filter(|status| status.failure.is_none())
        && let Some(latest) = stack.revisions.last()
        && latest.number == status.applied_revision
        && let Some(failed) = latest.outcome.as_ref().filter(|o| o.result().is_failure())
    {
        sync_status::record_deployment(status, latest.result(), failed, now);
    }
    Ok(tx.update(stack)?)
}

/// Returns a followed stack and its state.
pub fn find<'v>(view: &'v View, name: &str) -> Result<(&'v Stack, &'v StackFollow), ApiError> {
    if let Some(stack) = view.by_name::<Stack>(name)
        && let Some(follow) = &stack.follow
    {
        return Ok((stack, follow));
    }
    Err(ApiError::NotFound(format!("stack {name} does not follow a repository")))
}

/// Returns whether `client` is the controller of `stack`: the built-in operator that deploys the
/// commits of its repository.
pub fn is_controller(client: Option<&ApiClient>, stack: &str) -> bool {
    client.and_then(|client| gitops::controlled_stack(&client.id)) == Some(stack)
}
