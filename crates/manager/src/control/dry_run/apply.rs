//! Applies dry-run changes to a copy of the cluster through the regular handlers, so that the same validation applies.

use swarm_api::simulate_change_request::Change;
use swarm_api::*;

use crate::control::context::ControlContext;
use crate::control::{config, network, secret, service};
use crate::error::ApiError;

/// Services or node affected by a change.
pub enum Affected {
    Services(Vec<String>),
    Node(String),
}

/// Result of applying a change.
pub struct ApplyResult {
    pub affected: Affected,
    /// For a batch, the IDs of services that already match the requested spec.
    pub unchanged_services: Vec<String>,
}

impl From<Affected> for ApplyResult {
    fn from(affected: Affected) -> Self {
        Self { affected, unchanged_services: Vec::new() }
    }
}

/// Returns the request's change, or an error if it is missing.
pub fn require_change(change: Option<Change>) -> Result<Change, ApiError> {
    change.ok_or_else(|| ApiError::Invalid("no change specified".into()))
}

/// Applies `change` to the simulated cluster in `context`.
pub async fn apply(context: &ControlContext, change: Change) -> Result<ApplyResult, ApiError> {
    match change {
        Change::Batch(batch) => {
            let changes = batch.changes.into_iter().map(|request| require_change(request.change));
            apply_batch(context, changes.collect::<Result<_, _>>()?).await
        }
        Change::NodeDown(reference) => {
            let id = context.write(|tx| {
                let mut node = tx.view().resolve::<Node>(&reference)?.clone();
                let id = node.id.clone();
                let now = Some(time::timestamp(context.clock.now()));
                let status = node.status.get_or_insert_default();
                status.since = now;
                status.set_state(NodeState::NodeDown);
                tx.update(node)?;
                Ok(id)
            });
            Ok(Affected::Node(id.await?).into())
        }
        change => {
            let service = apply_one(context, change).await?;
            Ok(Affected::Services(service.into_iter().collect()).into())
        }
    }
}

/// Applies network, secret and config changes first, then all service changes in one batch.
async fn apply_batch(
    context: &ControlContext,
    changes: Vec<Change>,
) -> Result<ApplyResult, ApiError> {
    service::batch::check_count(context.client.as_ref(), changes.len())?;
    let mut batch = BatchUpdateServicesRequest::default();
    for change in changes {
        match change {
            Change::CreateService(request) => batch.creations.push(request),
            Change::UpdateService(request) => batch.updates.push(request),
            Change::RemoveService(request) => batch.removals.push(request),
            other => drop(apply_one(context, other).await?),
        }
    }
    let view = context.store.view();
    let removed_ids =
        batch.removals.iter().map(|r| Ok(view.resolve::<Service>(&r.service)?.id.clone()));
    let mut ids = removed_ids.collect::<Result<Vec<_>, ApiError>>()?;
    let unchanged_services = service::unchanged_ids(context, &view, &batch.updates)?;
    let changed = service::batch_update(context, batch).await?.services;
    ids.extend(changed.into_iter().map(|service| service.id));
    Ok(ApplyResult { affected: Affected::Services(ids), unchanged_services })
}

/// Applies a single change and returns the ID of the affected service, if any.
async fn apply_one(context: &ControlContext, change: Change) -> Result<Option<String>, ApiError> {
    let service = match change {
        Change::CreateService(request) => service::create(context, request).await?.service,
        Change::UpdateService(request) => service::update(context, request).await?.service,
        Change::RemoveService(request) => {
            let service = context.store.view().resolve::<Service>(&request.service)?.clone();
            service::remove(context, request).await?;
            Some(service)
        }
        Change::CreateNetwork(request) => network::create(context, request).await.map(|_| None)?,
        Change::CreateSecret(request) => secret::create(context, request).await.map(|_| None)?,
        Change::UpdateSecret(request) => secret::update(context, request).await.map(|_| None)?,
        Change::CreateConfig(request) => config::create(context, request).await.map(|_| None)?,
        Change::UpdateConfig(request) => config::update(context, request).await.map(|_| None)?,
        Change::NodeDown(_) | Change::Batch(_) => {
            return Err(ApiError::Invalid(
                "a node failure cannot be simulated together with other changes".into(),
            ));
        }
    };
    Ok(service.map(|service| service.id))
}
