//! Applies dry-run changes to a copy of the cluster through the regular handlers, so that the same
//! validation applies.

use swarm_access::error::ApiError;
use swarm_api::id::IdBuf;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;
use swarm_rpc::simulate_change_request::Change;

use crate::context::ControlContext;
use crate::{service, stack};

/// Services or node affected by a change.
pub enum Affected {
    Services(Vec<IdBuf<Service>>),
    Node(IdBuf<Node>),
}

/// Result of applying a change.
pub struct ApplyResult {
    pub affected: Affected,
    /// Set for a stack deployment or rollback.
    pub stack: Option<StackResult>,
}

impl From<Affected> for ApplyResult {
    fn from(affected: Affected) -> Self {
        Self { affected, stack: None }
    }
}

/// Returns the request's change, or an error if it is missing.
pub fn require_change(change: Option<Change>) -> Result<Change, ApiError> {
    change.ok_or_else(|| ApiError::Invalid("no change specified".into()))
}

/// Applies `change` to the simulated cluster in `context`.
pub async fn apply(context: &ControlContext, change: Change) -> Result<ApplyResult, ApiError> {
    let before = context.store.view();
    match change {
        Change::Batch(batch) => {
            let changes = batch.changes.into_iter().map(|request| require_change(request.change));
            apply_batch(context, changes.collect::<Result<_, _>>()?).await
        }
        Change::NodeDown(reference) => {
            let id = context
                .write(|tx| {
                    let mut node = tx.view().resolve::<Node>(&reference)?.clone();
                    let id = node.id().to_owned();

                    let status = node.status.get_or_insert_default();
                    status.since = Some(context.clock.now().into());
                    status.set_state(NodeState::NodeDown);
                    tx.update(node)?;
                    Ok(id)
                })
                .await?;
            Ok(Affected::Node(id).into())
        }
        Change::ApplyStack(request) => {
            let result = stack::simulate(context, request).await?.result;
            Ok(stack_result(context, &before, result))
        }
        Change::RollbackStack(request) => {
            let result = stack::roll_back(context, request).await?.result;
            Ok(stack_result(context, &before, result))
        }
        Change::CreateService(_) | Change::UpdateService(_) => {
            apply_batch(context, vec![change]).await
        }
    }
}

/// Applies service changes in one transaction.
async fn apply_batch(
    context: &ControlContext,
    changes: Vec<Change>,
) -> Result<ApplyResult, ApiError> {
    let mut batch = BatchUpdateServicesRequest::default();
    for change in changes {
        match change {
            Change::CreateService(request) => batch.creations.push(request),
            // The version check is skipped. On the real store, an outdated version is accepted if
            // the spec has not changed since. Finding that out requires the history of commits,
            // which the simulated store lacks.
            Change::UpdateService(request) => {
                batch.updates.push(UpdateServiceRequest { version: None, ..request });
            }
            _ => {
                return Err(ApiError::Invalid(
                    "a batch can only create and update services".into(),
                ));
            }
        }
    }

    let changed = service::batch_update(context, batch).await?.services;
    Ok(Affected::Services(changed.iter().map(|service| service.id().to_owned()).collect()).into())
}

/// Returns the result of a stack change, which affects every service written since `before`.
fn stack_result(
    context: &ControlContext,
    before: &View,
    stack: Option<StackResult>,
) -> ApplyResult {
    let after = context.store.view();
    let changed = after.changes_since::<Service>(before).filter_map(|(old, new)| old.or(new));
    let affected = Affected::Services(changed.map(|service| service.id().to_owned()).collect());
    ApplyResult { affected, stack }
}
