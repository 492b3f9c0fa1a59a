//! Handlers that list and configure stack quotas. `operator::quota` enforces them.

use swarm_access::error::ApiError;
use swarm_rpc::prelude::*;

use crate::context::{ControlContext, stored_cluster};
use crate::operator;

/// Maximum number of configured quotas. They are all stored in the cluster object.
const MAX_QUOTAS: usize = 1024;

pub async fn list(
    context: &ControlContext,
    _: ListStackQuotasRequest,
) -> Result<ListStackQuotasResponse, ApiError> {
    Ok(ListStackQuotasResponse { quotas: operator::quota::statuses(&context.view().await?) })
}

/// Sets the given limits of a stack, or the defaults if its name is empty. Other limits are kept.
pub async fn set(
    context: &ControlContext,
    request: SetStackQuotaRequest,
) -> Result<SetStackQuotaResponse, ApiError> {
    let SetStackQuotaRequest { stack, quota } = request;
    if !stack.is_empty() {
        name::validate_service(&stack)
            .map_err(|error| ApiError::Invalid(format!("stack: {error}")))?;
    }

    context
        .write_idempotent(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            // Each limit that the request leaves unset keeps its stored value.
            let stored = cluster.stack_quotas.entry(stack.clone()).or_default();
            *stored = quota.unwrap_or_default().or(stored);

            if cluster.stack_quotas.len() > MAX_QUOTAS {
                let message =
                    format!("the cluster already has {MAX_QUOTAS} quotas: remove one first");
                return Err(ApiError::Conflict(message));
            }
            Ok(tx.update(cluster)?)
        })
        .await?;
    Ok(SetStackQuotaResponse {})
}

pub async fn remove(
    context: &ControlContext,
    request: RemoveStackQuotaRequest,
) -> Result<RemoveStackQuotaResponse, ApiError> {
    context
        .write_idempotent(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            if cluster.stack_quotas.remove(&request.stack).is_none() {
                return Err(ApiError::NotFound(format!(
                    "no {} is set",
                    display_name(&request.stack)
                )));
            }
            Ok(tx.update(cluster)?)
        })
        .await?;
    Ok(RemoveStackQuotaResponse {})
}

/// Returns the quota's display name for errors and audit events.
pub fn display_name(stack: &str) -> String {
    if stack.is_empty() { "default quota".to_owned() } else { format!("quota {stack}") }
}
