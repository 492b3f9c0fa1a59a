//! The variables of a stack: the values with which the web UI and the syncs of a repository
//! interpolate its Compose files. They are part of the `Stack` object, which stays while the stack
//! has data, and are not part of a revision. Only [`reveal`] returns their values.

use prost::Message;
use swarm_access::error::ApiError;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use super::sync_status::Transition;
use super::{follow, query};
use crate::context::ControlContext;
use crate::{operator, policy};

/// Maximum encoded size of all variables of a stack.
const MAX_BYTES: usize = 64 << 10;

/// Changes the variables, and requests a sync if the stack follows a repository.
pub async fn update(
    context: &ControlContext,
    request: UpdateStackVariablesRequest,
) -> Result<UpdateStackVariablesResponse, ApiError> {
    let name = request.stack.as_str();
    operator::check_stack(context.client.as_ref(), name)?;
    let changes = request.changes.unwrap_or_default();

    context
        .write_idempotent(|tx| {
            query::require_stack(tx.view(), name)?;
            store(context, tx, name, &changes)?;

            let is_following = follow::find(tx.view(), name)
                .is_ok_and(|(_, follow)| follow.state() != SyncState::Suspended);
            if is_following {
                follow::advance(context, tx, name, Transition::Redeploy)?;
            }
            Ok(())
        })
        .await?;
    Ok(UpdateStackVariablesResponse {})
}

/// Returns the values to a client that may change the stack.
pub async fn reveal(
    context: &ControlContext,
    request: RevealStackVariablesRequest,
) -> Result<RevealStackVariablesResponse, ApiError> {
    operator::check_stack(context.client.as_ref(), &request.stack)?;

    let view = context.view().await?;
    let variables = view.by_name::<Stack>(&request.stack).and_then(|stack| stack.variables.clone());
    Ok(RevealStackVariablesResponse { variables })
}

/// Applies `changes` to the stack `name`. Errors never quote a value.
pub fn store(
    context: &ControlContext,
    tx: &mut Transaction,
    name: &str,
    changes: &VariableChanges,
) -> Result<(), ApiError> {
    if changes.is_empty() {
        return Ok(());
    }
    let Some(mut stack) = tx.view().by_name::<Stack>(name).cloned() else {
        return Err(ApiError::Conflict(format!(
            "stack {name} was deployed by a Docker client and cannot store variables: deploy it \
             with swarmctl or the web UI first"
        )));
    };

    let variables = stack.variables.get_or_insert_default();
    if let Some(unknown) = changes.remove.iter().find(|key| !variables.values.contains_key(*key)) {
        return Err(ApiError::Invalid(format!("stack {name} has no variable {unknown:?}")));
    }
    changes.apply_to(&mut variables.values);
    validate(variables)?;

    // Variables can change what a repository builds, so an operator would otherwise obtain a
    // signature for any content.
    if operator::restricted_client(context.client.as_ref()).is_some()
        && let Some(follow) = &mut stack.follow
    {
        follow.sign_builds = false;
    }
    Ok(tx.update(stack)?)
}

/// Returns the names of the variables that an operator may have set. Nobody sees their values, so an
/// admin cannot review them, and must replace them before the stack gets more trust.
pub fn untrusted_names(view: &View, name: &str) -> Vec<String> {
    let Some(stack) = view.by_name::<Stack>(name) else { return Vec::new() };
    let had_operators = policy::stored(view, name).is_some_and(|policy| policy.had_operators);
    // An admin's `stack follow` has replaced the values, and no operator has changed one since.
    let is_replaced = stack.follow.as_ref().is_some_and(|follow| follow.sign_builds);

    if had_operators && !is_replaced {
        stack.variable_values().into_keys().collect()
    } else {
        Vec::new()
    }
}

fn validate(variables: &StackVariables) -> Result<(), ApiError> {
    if variables.encoded_len() > MAX_BYTES {
        return Err(ApiError::Invalid(format!(
            "the variables of a stack must not exceed {MAX_BYTES} bytes: store large values in \
             secrets or configs"
        )));
    }

    let is_forbidden = |c: char| c == '=' || c.is_whitespace() || c.is_control();
    for (name, value) in &variables.values {
        if name.is_empty() || name.contains(is_forbidden) || value.contains('\0') {
            return Err(ApiError::Invalid(format!(
                "invalid variable {name:?}: expected a name without spaces, and a value without \
                 null characters"
            )));
        }
    }
    Ok(())
}
