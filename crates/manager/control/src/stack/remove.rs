//! Removes a stack in one transaction. Tasks retain their networks, secrets and configs until they
//! have stopped.

use swarm_access::error::ApiError;
use swarm_api::natural_sort::natural_cmp;
use swarm_api::object::Stored;
use swarm_raft_store::Transaction;
use swarm_rpc::prelude::*;

use super::query;
use crate::context::ControlContext;
use crate::operator::ownership::members;
use crate::stack::history;
use crate::{network, operator, secret_config, service};

/// Removes the stack's objects and revisions. As in Docker, an object that is in use outside the
/// stack is retained.
pub async fn remove(
    context: &ControlContext,
    request: RemoveStackRequest,
) -> Result<RemoveStackResponse, ApiError> {
    let stack = request.stack.as_str();
    operator::check_stack(context.client.as_ref(), stack)?;

    let response = context
        .write_idempotent(|tx| {
            query::require_stack(tx.view(), stack)?;
            // Removing the history also ends following a repository. That comes first, because the
            // secrets that hold the Git credentials cannot be removed until then.
            history::remove(tx, stack)?;

            let mut response = RemoveStackResponse::default();
            remove_members::<Service>(tx, stack, &mut response, service::remove_one)?;
            remove_members::<Secret>(
                tx,
                stack,
                &mut response,
                secret_config::remove_one::<Secret>,
            )?;
            remove_members::<Config>(
                tx,
                stack,
                &mut response,
                secret_config::remove_one::<Config>,
            )?;
            remove_members::<Network>(tx, stack, &mut response, network::remove_one)?;
            Ok(response)
        })
        .await?;
    Ok(response.unwrap_or_default())
}

/// Removes the stack's objects of kind `T`, and adds the outcome for each to `response`. An object
/// that is still in use is reported there, and does not fail the transaction.
fn remove_members<T: Stored>(
    tx: &mut Transaction,
    stack: &str,
    response: &mut RemoveStackResponse,
    remove_one: fn(&mut Transaction, &str) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let view = tx.view().clone();
    let mut objects: Vec<&T> = members(&view, stack).collect();
    objects.sort_by(|a, b| natural_cmp(a.name(), b.name()));

    for object in objects {
        match remove_one(tx, object.id()) {
            Ok(()) => response.changes.push(ObjectChange {
                kind: T::KIND.into(),
                name: object.name().to_owned(),
                action: ChangeAction::Removed.into(),
                fields: Vec::new(),
            }),
            Err(ApiError::Conflict(message)) => response.errors.push(message),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
