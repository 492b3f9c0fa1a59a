//! Handlers for stacks that follow a Git repository.

use swarm_access::error::ApiError;
use swarm_api::gitops::url::Scheme;
use swarm_control::stack::follow::{advance, check_attempt, find, is_controller};
use swarm_control::stack::revision;
use swarm_control::stack::sync_status::Transition;
use swarm_control::{ControlContext, operator};
use swarm_raft_store::Transaction;
use swarm_rpc::prelude::*;

use crate::authorize;

/// Maximum number of followed stacks. The leader polls all of them.
const MAX_FOLLOWED: usize = 500;

pub async fn follow(
    context: &ControlContext,
    request: FollowStackRequest,
) -> Result<FollowResponse, ApiError> {
    let (name, mut spec) = (request.stack.as_str(), request.spec.unwrap_or_default());
    operator::check_stack(context.client.as_ref(), name)?;
    name::validate_service(name).map_err(|error| ApiError::Invalid(format!("stack: {error}")))?;
    let transport = spec.validate().map_err(|error| ApiError::Invalid(error.to_string()))?;
    spec.interval = Some(time::to_proto(spec.poll_interval()));
    let mut response = change(context, name, |tx| {
        authorize::check_spec(context.client.as_ref(), tx.view(), name, &spec)?;
        let stored = tx.view().by_name::<Stack>(name).cloned();
        let is_new = stored.is_none();
        let mut stack = stored.unwrap_or_else(|| revision::new_stack(context.nth_new_id(0), name));
        let followed = tx.view().all::<Stack>().filter(|stack| stack.follow.is_some());
        if followed.count() >= MAX_FOLLOWED && stack.follow.is_none() {
            return Err(ApiError::Conflict(format!(
                "the swarm already follows {MAX_FOLLOWED} stacks: unfollow one first"
            )));
        }
        let follow = stack.follow.get_or_insert_default();
        follow.spec = Some(spec.clone());
        // An operator would otherwise obtain a signature for any content.
        follow.sign_builds = operator::restricted_client(context.client.as_ref()).is_none();
        if is_new {
            tx.create(stack)?;
        } else {
            tx.update(stack)?;
        }
        advance(context, tx, name, Transition::Restart)
    })
    .await?;
    if transport == Scheme::Http {
        let warning = "HTTP is not encrypted: anyone on the network path can read the credentials \
                       and change what is deployed";
        response.warnings.push(warning.into());
    }
    response.warnings.extend(unsigned_builds_warning(context));
    Ok(response)
}

fn unsigned_builds_warning(context: &ControlContext) -> Option<String> {
    operator::restricted_client(context.client.as_ref())?;
    let view = context.store.view();
    signing::signing_keys(&view.cluster()?.trust_policy.as_ref()?.keys, "").ok()?;
    Some("images built from this repository are not signed unless an admin follows it".into())
}

pub async fn unfollow(
    context: &ControlContext,
    request: UnfollowStackRequest,
) -> Result<UnfollowStackResponse, ApiError> {
    operator::check_stack(context.client.as_ref(), &request.stack)?;
    let committed = context.write_idempotent(|tx| {
        let stack = Stack { follow: None, ..find(tx.view(), &request.stack)?.0.clone() };
        if stack.revisions.is_empty() {
            tx.remove::<Stack>(&stack.id)?;
        } else {
            tx.update(stack)?;
        }
        Ok(())
    });
    committed.await.map(|_| UnfollowStackResponse {})
}

pub async fn sync(
    context: &ControlContext,
    request: SyncStackRequest,
) -> Result<FollowResponse, ApiError> {
    let name = request.stack.as_str();
    let is_webhook = is_controller(context.client.as_ref(), name);
    let transition = if is_webhook { Transition::Poll } else { Transition::Redeploy };
    change(context, name, |tx| {
        if find(tx.view(), name)?.1.state() == SyncState::Suspended {
            return Err(ApiError::Conflict(format!(
                "stack {name} is suspended: run 'swarmctl stack resume {name}'"
            )));
        }
        advance(context, tx, name, transition)
    })
    .await
}

pub async fn suspend(
    context: &ControlContext,
    request: SuspendStackRequest,
) -> Result<FollowResponse, ApiError> {
    let (name, reason) = (request.stack.as_str(), format!("requested by {}", context.user));
    change(context, name, |tx| advance(context, tx, name, Transition::Suspend(&reason))).await
}

pub async fn resume(
    context: &ControlContext,
    request: ResumeStackRequest,
) -> Result<FollowResponse, ApiError> {
    let name = request.stack.as_str();
    change(context, name, |tx| {
        // An admin may have suspended a repository that is no longer trusted with its grants.
        let spec = find(tx.view(), name)?.1.spec.clone().unwrap_or_default();
        authorize::check_rights(context.client.as_ref(), name, &spec)?;
        advance(context, tx, name, Transition::Restart)
    })
    .await
}

pub async fn report(
    context: &ControlContext,
    request: ReportStackSyncRequest,
) -> Result<ReportStackSyncResponse, ApiError> {
    let (name, attempt) = (request.stack.as_str(), request.attempt.clone().unwrap_or_default());
    let transition = Transition::Reported(&attempt, request.outcome(), &request.error);
    let committed = context.write_idempotent(|tx| {
        check_attempt(context, tx.view(), name, &attempt)?;
        advance(context, tx, name, transition)
    });
    committed.await.map(|_| ReportStackSyncResponse {})
}

/// Commits `write` and returns the resulting state.
async fn change(
    context: &ControlContext,
    name: &str,
    write: impl FnMut(&mut Transaction) -> Result<(), ApiError> + Send,
) -> Result<FollowResponse, ApiError> {
    operator::check_stack(context.client.as_ref(), name)?;
    context.write_idempotent(write).await?;
    let follow = Some(find(&context.store.view(), name)?.1.clone());
    Ok(FollowResponse { follow, warnings: Vec::new() })
}
