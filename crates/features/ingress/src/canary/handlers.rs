//! Canary release handlers: the live comparison and the manual promotion.

use swarm_access::error::ApiError;
use swarm_api::Service;
use swarm_control::context::ControlContext;
use swarm_rpc::{
    GetCanaryRequest, GetCanaryResponse, PromoteServiceRequest, PromoteServiceResponse,
};

use super::CanaryStatuses;

/// Returns the status of the service's release, which is empty if it has none.
pub async fn get(
    context: &ControlContext,
    statuses: &CanaryStatuses,
    request: GetCanaryRequest,
) -> Result<GetCanaryResponse, ApiError> {
    let view = context.view().await?;
    let service = view.resolve::<Service>(&request.service)?;
    Ok(GetCanaryResponse { status: statuses.get(&view, service) })
}

/// Requests the promotion, which the orchestrator then performs.
pub async fn promote(
    context: &ControlContext,
    request: PromoteServiceRequest,
) -> Result<PromoteServiceResponse, ApiError> {
    let commit = context.write_idempotent(|tx| {
        let mut service = tx.view().resolve::<Service>(&request.service)?.clone();
        let name = service.spec_name().to_owned();
        let version = service.spec_version;

        let Some(state) = service.canary.as_mut().filter(|state| state.spec_version == version)
        else {
            let message = format!("service {name} has no canary release in progress");
            return Err(ApiError::Conflict(message));
        };
        if request.spec_version.is_some_and(|expected| expected != version) {
            let message =
                format!("service {name} was updated again, and another version is under test");
            return Err(ApiError::Conflict(message));
        }

        state.promote = true;
        Ok(tx.update(service)?)
    });
    commit.await?;
    Ok(PromoteServiceResponse {})
}
