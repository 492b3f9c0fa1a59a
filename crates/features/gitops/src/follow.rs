//! Handlers for stacks that follow a Git repository.

use swarm_access::error::ApiError;
use swarm_api::image::signing;
use swarm_api::stack::gitops::url::Scheme;
use swarm_control::stack::follow::{advance, check_attempt, find, is_controller};
use swarm_control::stack::sync_status::Transition;
use swarm_control::stack::{revision, variables};
use swarm_control::{ControlContext, operator, policy};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use crate::authorize;

/// Maximum number of followed stacks. The leader polls all of them.
const MAX_FOLLOWED: usize = 500;

/// Makes a stack follow a repository, or replaces its follow spec. The stack need not exist yet.
pub async fn follow(
    context: &ControlContext,
    request: FollowStackRequest,
) -> Result<FollowResponse, ApiError> {
    let name = request.stack.as_str();
    operator::check_stack(context.client.as_ref(), name)?;
    name::validate_service(name).map_err(|error| ApiError::Invalid(format!("stack: {error}")))?;

    let is_admin = operator::restricted_client(context.client.as_ref()).is_none();
    if !is_admin && !request.allow.is_empty() {
        return Err(ApiError::Denied(format!(
            "only an admin may change the policy of stack {name}: omit --allow"
        )));
    }

    let mut spec = request.spec.unwrap_or_default();
    let transport = spec.validate().map_err(|error| ApiError::Invalid(error.to_string()))?;
    spec.interval = Some(time::to_proto(spec.poll_interval()));
    let variable_changes = request.variables.unwrap_or_default();

    let mut response = change(context, name, |tx| {
        authorize::check_spec(context.client.as_ref(), tx.view(), name, &spec)?;
        if is_admin {
            check_replaces_variables(tx.view(), name, &variable_changes)?;
        }

        let stored = tx.view().by_name::<Stack>(name).cloned();
        if transport == Scheme::Http && !request.insecure {
            check_keeps_url(stored.as_ref(), &spec)?;
        }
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
        follow.followed_by.clone_from(&context.user);
        // An operator would otherwise obtain a signature for any content.
        follow.sign_builds = is_admin;

        if is_new {
            tx.create(stack)?;
        } else {
            tx.update(stack)?;
        }
        variables::store(context, tx, name, &variable_changes)?;

        if is_admin {
            policy::change::allow_repository(tx, name, &request.allow)?;
        }
        advance(context, tx, name, Transition::Restart)
    })
    .await?;

    if policy::stored(&context.store.view(), name).is_some_and(StackPolicy::has_host_access) {
        let warning = format!(
            "stack {name} has host access: anyone who can push to the repository controls the nodes"
        );
        response.warnings.push(warning);
    }
    response.warnings.extend(unsigned_builds_warning(context));
    Ok(response)
}

/// Rejects an unencrypted URL, unless the stack already sends the same credentials there.
fn check_keeps_url(stored: Option<&Stack>, spec: &FollowSpec) -> Result<(), ApiError> {
    let old = stored.and_then(|stack| stack.follow.as_ref()?.spec.as_ref());
    if old
        .is_some_and(|old| old.url == spec.url && old.credentials_secret == spec.credentials_secret)
    {
        return Ok(());
    }

    let message = "HTTP is not encrypted, so anyone on the network path could read the credentials \
                   and change what is deployed: use an https:// or SSH URL, or accept that with \
                   --insecure";
    Err(ApiError::Invalid(message.into()))
}

/// Rejects an admin's request that keeps a value of an operator, which could change what is built
/// and signed, or the source of a bind mount once the stack has host access.
fn check_replaces_variables(
    view: &View,
    name: &str,
    changes: &VariableChanges,
) -> Result<(), ApiError> {
    let mut kept = variables::untrusted_names(view, name);
    kept.retain(|key| !changes.set.contains_key(key) && !changes.remove.contains(key));
    if kept.is_empty() {
        return Ok(());
    }

    Err(ApiError::Conflict(format!(
        "operators may have set the variables {} of stack {name}: set each one again with --env, or \
         remove it with 'swarmctl stack variables --env-rm'",
        kept.join(", ")
    )))
}

/// Warns an operator if the cluster signs builds automatically, which excludes this stack's builds.
fn unsigned_builds_warning(context: &ControlContext) -> Option<String> {
    operator::restricted_client(context.client.as_ref())?;
    let view = context.store.view();
    signing::signing_keys(&view.cluster()?.trust_policy.as_ref()?.keys, "").ok()?;
    Some("images built from this repository are not signed unless an admin follows it".into())
}

/// Stops following. The deployed objects and their revisions remain.
pub async fn unfollow(
    context: &ControlContext,
    request: UnfollowStackRequest,
) -> Result<UnfollowStackResponse, ApiError> {
    operator::check_stack(context.client.as_ref(), &request.stack)?;

    context
        .write_idempotent(|tx| {
            let (stored, _) = find(tx.view(), &request.stack)?;
            let stack = Stack { follow: None, ..stored.clone() };
            if stack.revisions.is_empty() {
                tx.remove::<Stack>(stack.id())?;
            } else {
                tx.update(stack)?;
            }
            Ok(())
        })
        .await?;
    Ok(UnfollowStackResponse {})
}

/// Requests a sync. A user's request deploys even an unchanged commit; a webhook's only polls.
pub async fn sync(
    context: &ControlContext,
    request: SyncStackRequest,
) -> Result<FollowResponse, ApiError> {
    let name = request.stack.as_str();
    let is_webhook = is_controller(context.client.as_ref(), name);
    let transition = if is_webhook { Transition::Poll } else { Transition::Redeploy };

    change(context, name, |tx| {
        let (_, follow) = find(tx.view(), name)?;
        if follow.state() == SyncState::Suspended {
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
    let name = request.stack.as_str();
    let reason = format!("requested by {}", context.user);
    let transition = match operator::restricted_client(context.client.as_ref()) {
        Some(_) => Transition::Suspend(&reason),
        None => Transition::Hold(FollowHold::Admin, &reason),
    };
    change(context, name, |tx| advance(context, tx, name, transition)).await
}

pub async fn resume(
    context: &ControlContext,
    request: ResumeStackRequest,
) -> Result<FollowResponse, ApiError> {
    let name = request.stack.as_str();
    let is_operator = operator::restricted_client(context.client.as_ref()).is_some();

    change(context, name, |tx| {
        // The stack would continue with an admin's credentials and signatures.
        if is_operator && find(tx.view(), name)?.1.hold() != FollowHold::None {
            return Err(ApiError::Denied(format!(
                "stack {name} was suspended by an admin or a recovery: ask an admin to run \
                 'swarmctl stack resume {name}'"
            )));
        }
        advance(context, tx, name, Transition::Restart)
    })
    .await
}

/// Records the outcome of a sync, which only the stack's controller may report.
pub async fn report(
    context: &ControlContext,
    request: ReportStackSyncRequest,
) -> Result<ReportStackSyncResponse, ApiError> {
    let name = request.stack.as_str();
    let attempt = request.attempt.clone().unwrap_or_default();
    let transition = Transition::Reported(&attempt, request.outcome(), &request.error);

    context
        .write_idempotent(|tx| {
            check_attempt(context, tx.view(), name, &attempt)?;
            advance(context, tx, name, transition)
        })
        .await?;
    Ok(ReportStackSyncResponse {})
}

/// Commits `write` and returns the resulting state.
async fn change(
    context: &ControlContext,
    name: &str,
    write: impl FnMut(&mut Transaction) -> Result<(), ApiError> + Send,
) -> Result<FollowResponse, ApiError> {
    operator::check_stack(context.client.as_ref(), name)?;
    context.write_idempotent(write).await?;

    let view = context.store.view();
    let (_, follow) = find(&view, name)?;
    Ok(FollowResponse { follow: Some(follow.clone()), warnings: Vec::new() })
}
