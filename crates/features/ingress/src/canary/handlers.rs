//! Canary release handlers: the live comparison and the manual promotion.

use swarm_access::error::ApiError;
use swarm_api::Service;
use swarm_control::context::ControlContext;
use swarm_rpc::{
    GetCanaryRequest, GetCanaryResponse, PromoteServiceRequest, PromoteServiceResponse,
};

use super::CanaryStatuses;

pub async fn get(
    context: &ControlContext,
    statuses: &CanaryStatuses,
    request: GetCanaryRequest,
) -> Result<GetCanaryResponse, ApiError> {
    let view = context.view().await?;
    let service = view.resolve::<Service>(&request.service)?;
    Ok(GetCanaryResponse { status: statuses.get(&view, service) })
}

/// Requests the promotion, which the reconciler then performs.
pub async fn promote(
    context: &ControlContext,
    request: PromoteServiceRequest,
) -> Result<PromoteServiceResponse, ApiError> {
    let commit = context.write_idempotent(|tx| {
        let mut service = tx.view().resolve::<Service>(&request.service)?.clone();
        let (name, version) = (service.spec_name().to_owned(), service.spec_version);
        let conflict = |reason: &str| ApiError::Conflict(format!("service {name} {reason}"));
        let state = service.canary.as_mut().filter(|state| state.spec_version == version);
        let state = state.ok_or_else(|| conflict("has no canary release in progress"))?;
        if request.spec_version.is_some_and(|expected| expected != version) {
            return Err(conflict("was updated again, and another version is under test"));
        }
        state.promote = true;
        Ok(tx.update(service)?)
    });
    commit.await?;
    Ok(PromoteServiceResponse {})
}
